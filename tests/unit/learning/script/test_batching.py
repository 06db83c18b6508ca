"""`lepton.batches` continues through a loader, across rounds and restarts."""

import gc
import itertools
import weakref

import pytest
import torch
from torch import nn
from torch.utils.data import BatchSampler, DataLoader, DistributedSampler, IterableDataset

import lepton
from node.learning.script.batching import begin_round, end_rounds


@pytest.fixture(autouse=True)
def outside_the_loop():
    yield
    end_rounds()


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


@pytest.mark.parametrize("wrap", [enumerate, lambda stream: iter(stream.__next__, None)])
def test_a_stream_that_is_made_in_each_round_is_rejected_before_it_loses_data(wrap):
    stream = itertools.count()
    begin_round(1, is_first=True)
    list(lepton.batches(wrap(stream), steps_per_round=3))
    begin_round(2, is_first=False)

    with pytest.raises(lepton.ScriptError, match=r"in round 2, .* Create it once, before the loop"):
        list(lepton.batches(wrap(stream), steps_per_round=3))
    assert next(stream) == 3


@pytest.mark.parametrize(("is_next_round", "steps"), [(False, 3), (True, 4)])
def test_a_position_that_a_restart_cannot_find_is_rejected(is_next_round, steps):
    loader = DataLoader(range(100))
    begin_round(1, is_first=True)
    list(lepton.batches(loader, steps_per_round=3))
    if is_next_round:
        begin_round(2, is_first=False)

    with pytest.raises(lepton.ScriptError, match="once in each round, with the same"):
        list(lepton.batches(loader, steps_per_round=steps))


def test_a_repeated_round_continues_and_unread_batches_are_reported(capsys):
    loader = lepton.batches(itertools.count(), steps_per_round=3)
    begin_round(2, is_first=True)
    seen = list(loader)
    begin_round(2, is_first=False)
    seen.append(next(iter(loader)))
    assert not capsys.readouterr().err
    begin_round(3, is_first=False)

    assert [*seen, *loader] == list(range(3, 10))
    assert "2 batches that were left unread" in capsys.readouterr().err


def test_it_is_unrestricted_after_the_loop():
    loader = lepton.batches(itertools.count(), steps_per_round=1)

    seen = [batch for _ in lepton.rounds(nn.Linear(1, 1), examples=9, default=2) for batch in loader]

    assert [*seen, *loader, *loader, *lepton.batches(itertools.count(), steps_per_round=1)] == [0, 1, 2, 3, 0]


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
