"""`lepton.batches` continues through a loader, across rounds and restarts."""

import gc
import itertools
import weakref

import pytest
import torch
from torch import nn
from torch.utils.data import BatchSampler, DataLoader, DistributedSampler, IterableDataset

import lepton
from node.learning.script.batching import begin_round


class Stream(IterableDataset):
    def set_epoch(self, epoch):
        self.epoch = epoch

    def __iter__(self):
        return iter(range(100 * self.epoch, 100 * self.epoch + 9))


def distributed():
    return DistributedSampler(range(9), num_replicas=1, rank=0)


LOADERS = {
    "map": lambda: DataLoader(range(9), 2),
    "sampler": lambda: DataLoader(range(9), 2, sampler=distributed()),
    "batch sampler": lambda: DataLoader(range(9), batch_sampler=BatchSampler(distributed(), 2, drop_last=True)),
    "stream": lambda: DataLoader(Stream(), 2),
    "list": lambda: list(torch.arange(9).split(2)),
    "generator": lambda: (torch.tensor([number]) for number in itertools.count()),
}


def plain_epochs(loader, count):
    def epochs():
        for epoch in itertools.count():
            if isinstance(loader, DataLoader):
                for owner in (loader.dataset, loader.batch_sampler.sampler):
                    getattr(owner, "set_epoch", int)(epoch)
            yield from loader

    return [batch.tolist() for batch in itertools.islice(epochs(), count)]


@pytest.mark.parametrize("steps", [3, 5, 12])
@pytest.mark.parametrize("kind", LOADERS)
def test_rounds_and_restarts_follow_the_plain_epochs(kind, steps):
    expected, loader, seen = plain_epochs(LOADERS[kind](), 5 * steps), LOADERS[kind](), []

    for _ in lepton.rounds(nn.Linear(1, 1), examples=9, default=5):
        seen += [batch.tolist() for batch in lepton.batches(loader, steps_per_round=steps)]
    begin_round(5, is_first=True)
    restarted = [batch.tolist() for batch in lepton.batches(LOADERS[kind](), steps_per_round=steps)]

    assert seen == expected
    assert restarted == expected[-steps:]


def test_it_can_replace_the_loader_before_the_loop():
    loader, seen = lepton.batches(DataLoader(range(8), 2, shuffle=True), steps_per_round=2), []
    next(iter(loader))

    for _ in lepton.rounds(nn.Linear(1, 1), examples=len(loader.dataset), default=2):
        seen += torch.cat(list(loader)).tolist()

    assert (len(loader), sorted(seen)) == (2, list(range(8)))


def test_a_loader_that_is_made_in_each_round_continues_and_is_freed():
    seen, loaders = [], weakref.WeakSet()

    for _ in lepton.rounds(nn.Linear(1, 1), examples=9, default=3):
        loaders.add(loader := DataLoader(range(9), None))
        seen += lepton.batches(loader, steps_per_round=2)
    gc.collect()

    assert (seen, len(loaders)) == (list(range(6)), 1)


@pytest.mark.parametrize(
    ("loader", "steps", "message"),
    [
        ([], 1, "has no batches in epoch 0"),
        (iter([1]), 2, "can be iterated again"),
        (5, 1, "needs an iterable"),
        *(([1], steps, "must be a positive integer") for steps in (0, 1.5, True, None)),
    ],
)
def test_invalid_arguments_are_explained(loader, steps, message):
    begin_round(1, is_first=True)

    with pytest.raises(lepton.ScriptError, match=message):
        list(lepton.batches(loader, steps_per_round=steps))
