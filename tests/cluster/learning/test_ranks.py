"""`[learning] workers`: real ranks with gloo, compared with one process."""

import json
import re
import sys

import numpy as np
import psutil
import pytest

from node.base.types import Digest, OrgId
from node.learning.spec.modelfile import start_of
from node.learning.worker.learner import ProcessLearner
from tests.tools.coded_rows import LOGISTIC, coded_rows

pytestmark = pytest.mark.tier("release")

JOB, ORG = Digest(bytes(32)), OrgId("a")
TRAINING = {"epochs": 2, "batch_rows": 13, "optimiser": "sgd", "learning_rate": 0.1, "momentum": 0.5}
TABLE = {
    "label": {"kind": "categorical", "name": "kind", "categories": ["a", "b", "c"]},
    "columns": [{"kind": "numeric", "name": "x"}, {"kind": "numeric", "name": "y"}],
    "model": {"kind": "mlp", "hidden": [8]},
    "training": TRAINING,
    "seed": 0,
}
PROGRAM = """
import torch
from torch import nn

class Tagger(nn.Module):
    def __init__(self):
        super().__init__()
        self.words, self.unused = nn.Embedding(20, 3, sparse=True), nn.Linear(2, 2)

    def forward(self, words):
        if self.fails and torch.distributed.is_initialized() and torch.distributed.get_rank():
            raise ValueError("not on this rank")
        return self.words(words).transpose(1, 2)

def build_model(config):
    Tagger.fails = config.get("fails")
    return Tagger()

def load_data(path, config):
    words = torch.randint(20, (13, 6))
    tags = torch.where(words < 9, -100, words % 3)
    tags[:, 0] = 1
    return words, tags
"""
SAMPLED = """
import torch
from torch.utils.data import DataLoader, default_collate

class Shuffled:
    def __iter__(self):
        # Only rank 0 draws this order. The other rank's would repeat examples.
        is_other = torch.distributed.is_initialized() and torch.distributed.get_rank()
        return iter([0] * 40 if is_other else [7 * index % 40 for index in range(40)])

def collate(examples):
    kept = [example for example in examples if len(examples) == 1 or example[0][0] > -1]
    return default_collate(sorted(kept, key=lambda example: example[1]))

def build_model(config):
    return torch.nn.Linear(2, 3)

def load_data(path, config):
    return DataLoader(list(zip(torch.randn(40, 2), torch.arange(40) % 3)), sampler=Shuffled(), drop_last=True)
"""
STREAMED = """
class Stream(torch.utils.data.IterableDataset):
    def __iter__(self):
        return zip(torch.arange(80.0).view(40, 2) / 80, torch.arange(40) % 3)

load_data = lambda path, config: Stream()
"""
NOISE_ON_OTHER_RANKS = """
import torch

def build_model(config):
    return torch.nn.Linear(1, 4)

def load_data(path, config):
    return [{"index": index} for index in range(20)]

def loss(model, batch):
    # The weights record the other rank's noise. The bias shows whether each example was read once.
    noise = (model.weight * torch.randn(4, 1)).sum() * torch.distributed.get_rank()
    return noise + model.bias[0] * (batch["index"] ** 2).float().mean()
"""


# Like NCCL, a wait for a key in a store doesn't notice that the other rank is gone.
WITHOUT_ERRORS = """
import os, signal, torch
from torch import distributed

class Model(torch.nn.Linear):
    def forward(self, inputs):
        if distributed.is_initialized() and distributed.get_rank():
            os.kill(os.getpid(), getattr(signal, self.signal))
        elif distributed.is_initialized() and self.signal == "SIGKILL":
            distributed.FileStore(os.environ["TMPDIR"] + "/never", 2).wait(["never"])
        return super().forward(inputs)

def build_model(config):
    Model.signal = config["signal"]
    return Model(2, 3)

def load_data(path, config):
    return torch.arange(80.0).view(40, 2) / 80, torch.arange(40) % 3
"""
# The timeout starts only when the ranks have met, so that it doesn't depend on how fast they start.
IMPATIENT_WORKER = """
import datetime, torch
from node.learning.training import parallel
from node.learning.worker import process, ranks

def require_same_seed(*arguments, original=parallel._require_same_seed):
    original(*arguments)
    torch.distributed.distributed_c10d._set_pg_timeout(datetime.timedelta(seconds={timeout_s}))

ranks.GRACE_S, parallel._require_same_seed = {grace_s}, require_same_seed
process.main()
"""


class Pair:
    """A learner with two ranks and one with a single process."""

    def __init__(self, command=None):
        self.log = []
        self.one = ProcessLearner(ORG, unconfined=True)
        self.two = ProcessLearner(
            ORG, unconfined=True, workers=2, command=command, output=lambda _job, lines: self.log.extend(lines)
        )

    async def prepare(self, fields, data):
        recipe, start = json.dumps(fields).encode(), None
        if fields["model"]["kind"] == "program":
            start = await self.one.start(JOB, recipe)
            recipe = json.dumps({**fields, "start": start_of(start).model_dump()}).encode()
        statistics = await self.two.statistics(JOB, recipe, data)
        return await self.one.prepare(JOB, recipe, {ORG: statistics.blob}, start), statistics.notes

    async def assert_equal_round(self, plan, data):
        one, two = [
            await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, lambda _line: None)
            for learner in (self.one, self.two)
        ]
        base, expected, actual = (np.frombuffer(raw, "<f4") for raw in (plan.initial, one.parameters, two.parameters))
        assert np.abs(expected - base).max() > 1e-2
        assert np.abs(expected - actual).max() < 1e-5
        assert two.loss == pytest.approx(one.loss, abs=1e-5)
        assert two.evaluation == one.evaluation

    async def assert_secret_seeds_and_equal_batches(self, data):
        training = {**TRAINING, "epochs": 1, "batch_rows": 10, "momentum": 0.0}
        fields = {"model": {"kind": "program", "source": NOISE_ON_OTHER_RANKS}, "training": training, "seed": 0}
        plan, _ = await self.prepare(fields, data)
        attempts = [await self.two.train(JOB, plan.preprocessing, data, 1, plan.initial, print) for _ in range(2)]
        one, other = (np.frombuffer(one.parameters, "<f4") - np.frombuffer(plan.initial, "<f4") for one in attempts)
        assert one[4:].tolist() != other[4:].tolist()
        assert [one[0], other[0]] == pytest.approx([-0.1 * sum(index**2 for index in range(20)) / 10] * 2)

    def other_ranks(self):
        tree = psutil.Process(self.two.process_id(JOB)).children(recursive=True)
        return [process for process in tree if "assist" in " ".join(process.cmdline())]


@pytest.fixture
async def pair():
    pair = Pair()
    yield pair
    await pair.one.close_all()
    await pair.two.close_all()


@pytest.fixture
def data(tmp_path):
    rng = np.random.default_rng(0)
    rows = [f"{rng.normal() + n % 3},{rng.normal()},{'abc'[n % 3]},{1 + n % 7},{n % 2}\n" for n in range(101)]
    (tmp_path / "rows.csv").write_text("x,y,kind,weight,event\n" + "".join(rows))
    return tmp_path / "rows.csv"


async def test_all_ranks_read_the_table_with_the_approved_hints(pair, tmp_path):
    async def read_as_of(_job):
        return ["missing=weight=999"]

    clean, coded = tmp_path / "clean.csv", tmp_path / "coded.csv"
    clean.write_text(coded_rows(""))
    coded.write_text(coded_rows("999"))
    pair.two = ProcessLearner(ORG, workers=2, read_as_of=read_as_of)
    plan, notes = await pair.prepare(LOGISTIC, coded)

    one = await pair.one.train(JOB, plan.preprocessing, clean, 1, plan.initial, print)
    two = await pair.two.train(JOB, plan.preprocessing, coded, 1, plan.initial, print)

    assert "split across 2 workers" in notes[-1]
    assert pair.other_ranks()
    assert np.frombuffer(two.parameters, "<f4") == pytest.approx(np.frombuffer(one.parameters, "<f4"), abs=1e-5)


@pytest.mark.usefixtures("forked_programs")
@pytest.mark.parametrize("with_failures", [False, True])
async def test_two_ranks_match_one_process_even_if_one_fails(pair, data, with_failures):
    # One test, because starting the processes takes much longer than training. Batches of three leave a single example.
    model = {"kind": "program", "source": PROGRAM, "config": {"tables": ["words.weight"]}}
    training = {**TRAINING, "batch_rows": 3, "weight_decay": 0.1}
    program = {"label": TABLE["label"], "model": model, "training": training, "seed": 0, "reproducible": True}
    tagger, notes = await pair.prepare(program, data)
    assert "each batch is split across 2 workers" in notes[-1]
    assert pair.two.device == "cpu"

    survival = {"kind": "survival", "name": "weight", "event": "event"}
    plan, notes = await pair.prepare({**TABLE, "label": survival}, data)
    await pair.assert_equal_round(plan, data)
    assert "this job trains in one process despite workers = 2, because the Cox loss" in notes[-1]
    plan, notes = await pair.prepare({**program, "model": {**model, "source": SAMPLED + STREAMED}}, data)
    await pair.assert_equal_round(plan, data)
    assert "because the batches of an IterableDataset" in notes[-1]
    assert not pair.other_ranks()

    await pair.assert_equal_round(tagger, data)
    sampled = {"model": {**model, "source": SAMPLED}, "training": {**TRAINING, "class_weights": {"a": 3.0}}}
    await pair.assert_equal_round((await pair.prepare({**program, **sampled}, data))[0], data)
    weighted = {**TRAINING, "class_weights": {"a": 3.0}, "proximal_mu": 0.5, "weight_decay": 0.01}
    adam = {**TRAINING, "optimiser": "adam", "momentum": 0.0, "learning_rate": 0.01, "batch_rows": None}
    for changes in ({"weight": "weight", "held_out": True, "training": weighted}, {"training": adam}):
        plan, _ = await pair.prepare({**TABLE, **changes}, data)
        await pair.assert_equal_round(plan, data)
    await pair.assert_secret_seeds_and_equal_batches(data)
    assert len(pair.other_ranks()) == 1
    assert pair.log == []
    if not with_failures:
        # Each failure starts another rank, which imports torch.
        return

    failing, _ = await pair.prepare({**program, "model": {**model, "config": model["config"] | {"fails": True}}}, data)
    await pair.assert_equal_round(failing, data)
    (failure,) = [line for line in pair.log if "workers failed" in line]
    assert "one process trains this round" in failure
    assert "ValueError: not on this rank" in failure

    await pair.two.load(JOB, plan.preprocessing, data)
    (rank,) = pair.other_ranks()
    rank.kill()
    await pair.assert_equal_round(plan, data)
    assert "Training on 2 workers failed, so one process trains the rest of the job: a rank exited" in pair.log


@pytest.mark.parametrize(
    ("signal", "grace_s", "timeout_s", "expected"),
    [
        ("SIGKILL", 0, 100, "status -9\n.* one process trains the rest of the job"),
        # Gloo has one message for the operation that times out, and another for those that were queued behind it.
        ("SIGSTOP", 100, 0.5, "one process trains this round: .*(Timed out|timeout caused pair closure)"),
    ],
    ids=["lost", "hung"],
)
async def test_one_process_trains_if_a_collective_never_returns(data, signal, grace_s, timeout_s, expected):
    pair = Pair([sys.executable, "-c", IMPATIENT_WORKER.format(grace_s=grace_s, timeout_s=timeout_s)])
    model = {"kind": "program", "source": WITHOUT_ERRORS, "config": {"signal": signal}}
    fields = {"label": TABLE["label"], "model": model, "training": TRAINING, "seed": 0, "reproducible": True}
    try:
        plan, _ = await pair.prepare(fields, data)

        await pair.assert_equal_round(plan, data)

        assert re.search(expected, "\n".join(pair.log))
        assert not pair.other_ranks()
    finally:
        await pair.one.close_all()
        await pair.two.close_all()


async def test_the_ranks_stop_together_at_the_time_limit(pair, data):
    # Any step takes longer than this limit, so `steps_min` decides. An epoch has eight steps.
    plan, _ = await pair.prepare(TABLE | {"time_limit": {"seconds": 1e-9, "steps_min": 11}}, data)

    await pair.assert_equal_round(plan, data)

    assert pair.log == ["lepton: the time limit of 1e-09 s ended this round's training after step 11"]
