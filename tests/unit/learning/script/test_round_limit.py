"""A script's round ends at the time limit. The tests' limit has always passed, so `steps_min` decides."""

from pathlib import Path

import pytest
import torch
from torch.optim import lr_scheduler

import lepton
from node.base.messages import has_code
from node.learning.script import program, round_limit, runner
from node.learning.script.batching import begin_round, end_rounds
from node.learning.spec.time_limit import TIME_LIMIT_SETTING, TimeLimit
from node.learning.spec.variables import SIMULATION_VARIABLE, WORKERS_VARIABLE
from tests.tools.variants import in_release
from tests.unit.learning.script.test_program import CONFIG, NAME, new_state, script

pytestmark = pytest.mark.tier("ci")
__all__ = ["script"]

PASSED = {"time_limit": {"seconds": 0, "steps_min": 2}}
SCHEDULES = {
    "one cycle": lambda optimizer: lr_scheduler.OneCycleLR(optimizer, 0.1, total_steps=15),
    "sequential": lambda optimizer: lr_scheduler.SequentialLR(
        optimizer, [lr_scheduler.LinearLR(optimizer), lr_scheduler.CosineAnnealingLR(optimizer, 12)], [3]
    ),
    "chained": lambda optimizer: lr_scheduler.ChainedScheduler(
        [lr_scheduler.LinearLR(optimizer), lr_scheduler.ExponentialLR(optimizer, 0.9)]
    ),
}
SCRIPT = """
import os, lepton, torch
from node.learning.data.step_limit import StepLimit
if "RANK" in os.environ:
    torch.distributed.init_process_group("gloo")
# Only the last rank's clock runs, by a second whenever it is read.
is_last = int(os.environ.get("RANK", 0)) == int(os.environ.get("WORLD_SIZE", 1)) - 1
StepLimit.__init__.__defaults__ = (iter(range(99)).__next__ if is_last else int,)
model = torch.nn.ModuleDict({"_orig_mod": torch.nn.Linear(1, 1, bias=False)})
optimizer = torch.optim.SGD(model.parameters(), 1)
for _ in lepton.rounds(model, examples=5):
    for _ in BATCHES:
        model["_orig_mod"].weight.grad = -torch.ones(1, 1)
        optimizer.step()
"""


@pytest.fixture(autouse=True)
def new_process(monkeypatch):
    monkeypatch.setattr(round_limit, "_state", round_limit._State())
    yield
    end_rounds()


def run(request, schedule=SCHEDULES["one cycle"]):
    """Three rounds of five steps of two batches. Returns each round's batches, and its steps' learning rates."""
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], 0.1)
    scheduler, loader = schedule(optimizer), list(range(100))
    batches, rates = [], []
    for number in (1, 2, 3):
        round_limit.begin(request)
        begin_round(number, is_first=number == 1)
        batches.append([])
        rates.append([])
        for batch in lepton.batches(loader, steps_per_round=10):
            batches[-1].append(batch)
            if len(batches[-1]) % 2 == 0:
                rates[-1].append(optimizer.param_groups[0]["lr"])
                optimizer.step()
                scheduler.step()
        round_limit.end()
    return batches, rates


@pytest.mark.parametrize("name", SCHEDULES)
def test_a_shortened_round_continues_the_data_and_keeps_to_the_schedule(name, capsys):
    _, whole_rates = run({}, SCHEDULES[name])

    batches, rates = run(PASSED, SCHEDULES[name])

    assert batches == [[0, 1, 2, 3], [4, 5, 6, 7], [8, 9, 10, 11]]
    assert rates == [one_round[:2] for one_round in whole_rates]
    logged = capsys.readouterr().err.splitlines()
    assert logged == ["lepton: the time limit of 0 s ended this round's training after step 2"] * 3


def test_a_dry_run_and_a_simulation_train_all_steps(monkeypatch):
    assert run(PASSED | {"is_trial": True}) == run({})

    monkeypatch.setenv(SIMULATION_VARIABLE, "1")

    assert run(PASSED) == run({})


def test_each_phase_with_its_own_loader_completes_the_minimum():
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], 0.1)
    round_limit.begin(PASSED)
    begin_round(1, is_first=True)
    seen = []

    for loader in (["a", "b", "c"], ["x", "y", "z"]):
        for batch in lepton.batches(loader, steps_per_round=3):
            seen.append(batch)
            optimizer.step()

    assert seen == ["a", "b", "x", "y"]


def test_next_past_the_limit_is_explained():
    optimizer = torch.optim.SGD([torch.zeros(1, requires_grad=True)], 0.1)
    round_limit.begin(PASSED)
    begin_round(1, is_first=True)
    batches = iter(lepton.batches([0], steps_per_round=10))
    for _ in range(2):
        next(batches)
        optimizer.step()
    before_limit = runner._reason(StopIteration(), Path())

    with pytest.raises(StopIteration) as raised:
        next(batches)

    assert "time limit" not in before_limit
    assert "time limit ended lepton.batches early. Read its batches with" in runner._reason(raised.value, Path())


@pytest.mark.parametrize(
    ("batches", "ranks", "steps"),
    [
        ("lepton.batches([0], steps_per_round=10)", 1, 4),
        in_release("lepton.batches([0], steps_per_round=10)", 2, 4),
        ("range(10)", 1, 10),
    ],
)
def test_the_recipes_limit_reaches_the_script(script, tmp_path, monkeypatch, batches, ranks, steps):
    (tmp_path / "program/training-script/train.py").write_text(SCRIPT.replace("BATCHES", batches))
    monkeypatch.setenv(WORKERS_VARIABLE, str(ranks))
    config = CONFIG | {TIME_LIMIT_SETTING: TimeLimit(seconds=4, steps_min=1), "torchrun": "optional"}
    program.site.model_round = 0
    model = new_state()
    script.load_data("data", config)

    script.train(model, config)

    assert program.site.ranks == ranks
    assert model[NAME].item() == 1 + steps
    assert (round_limit.UNUSED in program.site.warnings) == (steps == 10)


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("batches", "fails"),
    [
        ("(next(one) for one in [iter(lepton.batches([0], steps_per_round=10))] * 10)", True),
        ("lepton.batches([0], steps_per_round=10)", False),
    ],
)
def test_a_check_finds_a_script_that_fails_only_at_the_limit(script, tmp_path, batches, fails):
    (tmp_path / "program/training-script/train.py").write_text(SCRIPT.replace("BATCHES", batches))
    config = CONFIG | {TIME_LIMIT_SETTING: TimeLimit(seconds=4, steps_min=2)}
    script.load_data("data", config)
    script.train(new_state(), config)

    warnings = script.check_time_limit(2)

    assert [has_code(warning, "fails-at-time-limit") for warning in warnings] == [True] * fails
    assert all("Read its batches with a `for` loop" in warning for warning in warnings)
