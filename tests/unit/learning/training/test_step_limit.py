"""A time limit ends local training between two steps. The clock advances by a second whenever it is read."""

import itertools
import json

import numpy as np
import pytest
import torch

from node.base.ml.ports import LearnerError
from node.learning.backends.scaling import initial_model
from node.learning.data import step_limit as module
from node.learning.data.examples import read_rows
from node.learning.data.features import training_data
from node.learning.data.step_limit import StepLimit, step_limit
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.settings import UNUSED_TRAINING
from node.learning.spec.statistics import waived_protections
from node.learning.spec.time_limit import TimeLimit, why_time_limit_too_new
from node.learning.spec.variables import SIMULATION_VARIABLE
from node.learning.training.model import train
from node.learning.training.start_model import with_start_file
from node.learning.worker.output_checks import checked_progress

pytestmark = pytest.mark.tier("ci")

INPUTS = torch.linspace(-1, 1, 20)[:, None]
TARGETS = (INPUTS[:, 0] > 0.2).float()
PROGRAM = """
import torch
from torch.utils.data import DataLoader, TensorDataset

INPUTS = torch.linspace(-1, 1, 20)[:, None]
build_model = lambda config: torch.nn.Linear(1, 1, bias=False)
load_data = lambda path, config: DataLoader(TensorDataset(INPUTS, (INPUTS[:, 0] > 0.2).long()), 5)
"""
OWN_LOOP = """
def train(model, batches, config):
    optimizer = torch.optim.SGD(model.parameters(), 0.5)
    for inputs, targets in batches:
        optimizer.zero_grad()
        torch.nn.functional.binary_cross_entropy_with_logits(model(inputs)[:, 0], targets).backward()
        optimizer.step()
    return 0.0
"""
TRAINING = {"epochs": 3, "batch_rows": 5, "optimiser": "sgd", "learning_rate": 0.5}
RECIPE = {"label": "y", "model": {"kind": "program", "source": PROGRAM}, "training": TRAINING, "seed": 0}
LIMIT = {"seconds": 60, "steps_min": 2}
FLOWER = {"kind": "program", "source": "pass", "config": {"initial_arrays": "a"}}
AGE = [{"kind": "numeric", "name": "age", "range": [0, 100]}]


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(module, "_last_loop", module._LastLoop())


def parse(**fields):
    recipe = {name: value for name, value in (RECIPE | fields).items() if value is not None}
    return JobSpec.parse(json.dumps(recipe).encode()).recipe


def ticking(seconds, steps_min):
    return StepLimit(seconds, steps_min, itertools.count().__next__)


def plain_sgd(weight, steps):
    weight = torch.tensor(weight, requires_grad=True)
    batches = itertools.cycle(zip(INPUTS.split(5), TARGETS.split(5), strict=True))
    for inputs, targets in itertools.islice(batches, steps):
        loss = torch.nn.functional.binary_cross_entropy_with_logits(inputs @ weight, targets)
        weight = weight - 0.5 * torch.autograd.grad(loss, weight)[0]
    return weight.tolist()


@pytest.mark.parametrize("loop", ["", OWN_LOOP], ids=["default loop", "own loop"])
@pytest.mark.parametrize(("seconds", "steps_min", "steps"), [(7, 1, 7), (4, 1, 4), (1, 6, 6), (99, 1, 12), (1, 50, 12)])
def test_the_update_is_that_of_the_steps_within_the_limit(tmp_path, monkeypatch, loop, seconds, steps_min, steps):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    (path := tmp_path / "data").write_text("unused")
    recipe, start = with_start_file(parse(model={"kind": "program", "source": PROGRAM + loop}))
    rows = read_rows(recipe, path, labelled=True)
    preprocessing, base = initial_model(recipe, start, rows, is_protected=True)
    options = {"training_round": 1, "stream": "m0", "progress": print, "limit": ticking(seconds, steps_min)}

    trained, loss = train(preprocessing, base, *training_data(preprocessing, rows), **options)

    assert np.frombuffer(trained, "<f4").tolist() == pytest.approx(plain_sgd(np.frombuffer(base, "<f4"), steps))
    assert np.isfinite(loss)


def test_accumulated_batches_are_one_step_and_are_not_split():
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)])
    limit = ticking(1, 2)

    for number in limit.batches(range(1, 100)):
        if number % 4 == 0:
            optimizer.step()

    assert number == 8
    assert limit.notes == ("lepton: the time limit of 1 s ended this round's training after step 2",)


def test_a_loop_without_an_optimizer_is_limited_from_its_second_round():
    assert [len(list(ticking(1, 3).batches(range(10)))) for _ in range(3)] == [10, 3, 3]


def test_a_simulation_has_no_limit(monkeypatch):
    assert step_limit(TimeLimit(**LIMIT)) is not None

    monkeypatch.setenv(SIMULATION_VARIABLE, "1")

    assert step_limit(TimeLimit(**LIMIT)) is None


def test_the_others_do_not_see_the_last_epoch():
    lines = []

    checked_progress(parse(time_limit=LIMIT), lines.append)("epoch 2 of 3")

    assert lines == ["training"]


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"time_limit": {"seconds": 60}}, "set steps_min"),
        ({"time_limit": LIMIT | {"seconds": 0}}, "seconds"),
        ({"training": TRAINING | {"epochs": None, "steps_per_round": 2}}, "less than steps_per_round, which is 2"),
        ({"privacy": {"epsilon": 1, "rounds": 1}}, "a private job keeps fixed steps"),
        ({"model": FLOWER, "training": UNUSED_TRAINING}, "cannot stop a Flower app"),
        ({"model": {"kind": "trees", "n_estimators": 1}, "training": None, "columns": AGE}, "trees need the complete"),
    ],
)
def test_a_limit_that_cannot_apply_is_an_error(fields, error):
    with pytest.raises(LearnerError, match=error):
        parse(**{"time_limit": LIMIT} | fields)


def test_only_a_recipe_with_a_limit_mentions_it():
    timed = parse(time_limit=LIMIT)

    assert "time_limit" not in parse().model_dump()
    assert "only 2 of a round's steps" in waived_protections(timed)[0]
    assert "needs protocol version 8" in why_time_limit_too_new(timed, 7)
    assert not why_time_limit_too_new(timed, 8)
    assert not why_time_limit_too_new(parse(), 7)
