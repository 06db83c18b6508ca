"""Metrics describe the model file: state that the file lacks is rejected, or has no effect on them."""

import json

import numpy as np
import pytest
import torch

from node.base.types import OrgId
from node.learning.data.examples import read_rows
from node.learning.data.features import statistics_of, training_data
from node.learning.evaluation.dry_run import try_job
from node.learning.evaluation.predict import predict
from node.learning.program import instance, snapshot
from node.learning.program.errors import ProgramError
from node.learning.program.loader import variables_of
from node.learning.program.modules import build, frozen_digests
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.local import train_rounds
from node.learning.training.model import load, predictions
from node.learning.training.start_model import with_start_file

pytestmark = pytest.mark.tier("ci")

TEMPLATE = """
import copy, os, random
import numpy as np
import torch
from torch import nn

OS = np.random.default_rng(int.from_bytes(os.urandom(8)))
BUILDS = []
KEPT = None
{top}

class Net(nn.Module):
    def __init__(self):
        super().__init__()
        self.body, self.head = nn.Linear(4, 4), nn.Linear(4, 1)
        {init}

    def forward(self, x):
        return {forward}

def build_model(config):
    BUILDS.append(True)
    return Net()

def train(model, batches, config):
    global KEPT
    {before}
    optimizer = {optimizer}
    for x, y in batches:
        optimizer.zero_grad()
        nn.functional.binary_cross_entropy_with_logits(model(x)[:, 0], y).backward()
        optimizer.step()
        {step}

class Sgd:
    def __init__(self, model):
        self.model, self.steps = model, 0
        self.zero_grad = model.zero_grad

    def step(self):
        self.steps += 1
        for value in self.model.parameters():
            if value.grad is not None:
                value.data -= 0.3 * value.grad
"""
PLAIN = "self.head(self.body(x))"
PARTS = {"top": "", "init": "", "forward": PLAIN, "before": "", "optimizer": "Sgd(model)", "step": ""}
COUNTER = "self.register_buffer('steps', torch.tensor(0))"
WARM_UP = f"{PLAIN} * (1 + self.steps)"
EMA_FORWARD = "(self.head if self.training else self.ema)(self.body(x))"
SHUFFLED = "self.head(self.body(x[:, self.order]))"

UNSAVED = {
    "gradual unfreezing": (
        {"init": "self.body.requires_grad_(False)", "before": "model.requires_grad_(True)"},
        "body.weight",
    ),
    "EMA in frozen parameters": (
        {
            "init": "self.ema = copy.deepcopy(self.head).requires_grad_(False)",
            "forward": EMA_FORWARD,
            "step": "model.ema.weight.data.lerp_(model.head.weight.data, 0.1)",
        },
        "ema.weight",
    ),
    "a layer added in training": (
        {
            "forward": "getattr(self, 'ema', self.head)(self.body(x))",
            "before": "model.ema = nn.Linear(4, 1).to(config['device'])",
        },
        "ema",
    ),
    "an integer buffer": ({"init": COUNTER, "forward": WARM_UP, "step": "model.steps += 1"}, "steps"),
    "a replaced buffer": ({"init": COUNTER, "forward": WARM_UP, "step": "model.steps = model.steps + 1"}, "steps"),
    "a non-persistent buffer": (
        {
            "init": "self.register_buffer('steps', torch.zeros(()), persistent=False)",
            "forward": WARM_UP,
            "step": "model.steps += 1",
        },
        "steps",
    ),
    "an attribute": ({"init": "self.steps = 0", "forward": WARM_UP, "step": "model.steps += 1"}, "steps"),
    "an array": (
        {"init": "self.shift = np.zeros(1)", "forward": f"{PLAIN} + self.shift[0]", "step": "model.shift += 0.1"},
        "shift",
    ),
    "a global variable": ({"forward": f"{PLAIN} + (KEPT or 0)", "step": "KEPT = 2"}, "KEPT"),
}
SAVED = {
    "freezing in training": {"before": "model.body.requires_grad_(config['round'] > 1)"},
    "BatchNorm": {"init": "self.norm = nn.BatchNorm1d(4)", "forward": "self.head(self.norm(self.body(x)))"},
    "frozen BatchNorm after model.train()": {
        "init": "self.norm = nn.BatchNorm1d(4).requires_grad_(False)",
        "forward": "self.head(self.norm(self.body(x)))",
        "before": "model.train()",
    },
    "position ids": {
        "init": "self.register_buffer('order', torch.arange(4).expand(1, -1), persistent=False)",
        "forward": "self.head(self.body(x[:, self.order[0]]))",
    },
    "a seeded permutation": {"init": "self.register_buffer('order', torch.randperm(4))", "forward": SHUFFLED},
    "a permutation seeded on import": {
        "top": "source = np.random.default_rng(1)",
        "init": "self.register_buffer('order', torch.from_numpy(source.permutation(4)))",
        "forward": SHUFFLED,
    },
    "tied weights": {
        "init": "self.again = nn.Linear(4, 4); self.again.weight = self.body.weight",
        "forward": "self.head(self.again(self.body(x)))",
    },
    "EMA in a buffer": {
        "init": "self.register_buffer('ema', self.head.weight.detach().clone())",
        "forward": f"{PLAIN} if self.training else self.body(x) @ self.ema.T",
        "step": "model.ema = model.ema.lerp(model.head.weight.detach(), 0.1)",
    },
    "a counter that predictions ignore": {"init": COUNTER, "step": "model.steps += 1"},
    "an adapter that attention merges in each forward pass": {
        "top": "from tests.tools.adapters import AdaptedAttention",
        "init": "self.attention = AdaptedAttention(4)",
        "forward": "self.head(self.attention(self.body(x)))",
    },
    "spectral normalization": {"init": "nn.utils.spectral_norm(self.body)"},
    "an LSTM": {"init": "self.lstm = nn.LSTM(4, 4)", "forward": "self.head(self.lstm(x[None])[0][0])"},
    "a sparse constant": {
        "init": "self.register_buffer('mix', torch.eye(4).to_sparse(), persistent=False)",
        "forward": "self.head((self.mix @ x.T).T)",
    },
}


@pytest.fixture(autouse=True)
def _process_for_programs(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


@pytest.fixture
def data(tmp_path):
    path = tmp_path / "rows.csv"
    rows = np.random.default_rng(3).normal(size=(64, 2))
    path.write_text("a,b,y\n" + "".join(f"{a},{b},{int(a > b)}\n" for a, b in rows))
    return path


def recipe(parts):
    return json.dumps(
        {
            "label": "y",
            "columns": [{"kind": "numeric", "name": "a"}, {"kind": "numeric", "name": "b"}],
            "model": {"kind": "program", "source": TEMPLATE.format(**PARTS | parts)},
            "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
            "seed": 5,
        }
    ).encode()


def prepared(parts, data, **start_fields):
    declared, start = with_start_file(JobSpec.parse(recipe(parts)).recipe)
    declared = declared.model_copy(update={"start": declared.start.model_copy(update=start_fields)})
    rows = read_rows(declared, data, labelled=True)
    plan, parameters = prepare_from(declared, combine(declared, {OrgId("a"): statistics_of(declared, rows)}), start)
    features, labels, _ = training_data(plan, rows)
    return plan, parameters, features, labels


def evaluated_and_saved(parts, data, **start_fields):
    """The predictions in the process that trained, and those of the model file after a restart."""
    plan, parameters, features, labels = prepared(parts, data, **start_fields)
    *_, trained = train_rounds(plan, parameters, features, labels, 3)
    assert trained != parameters
    evaluated = predictions(plan, trained, features)
    instance.restart_program()
    return evaluated, predict(write_model(write_preprocessing(plan), trained), data)


@pytest.mark.parametrize("case", UNSAVED)
def test_job_check_rejects_unsaved_state_by_name(data, case):
    parts, name = UNSAVED[case]

    with pytest.raises(ProgramError, match=f"Training changed `{name}`"):
        try_job(recipe(parts), data, 2)


@pytest.mark.parametrize("case", UNSAVED)
def test_a_released_job_with_unsaved_state_finishes_and_evaluates_the_file(data, case):
    evaluated, saved = evaluated_and_saved(UNSAVED[case][0], data, version=1)

    np.testing.assert_allclose(evaluated, saved, atol=1e-6)


@pytest.mark.tier("release")
@pytest.mark.parametrize("case", SAVED)
def test_an_ordinary_model_predicts_the_same_from_its_file(data, case):
    evaluated, saved = evaluated_and_saved(SAVED[case], data)

    np.testing.assert_allclose(evaluated, saved, atol=1e-6)


def test_a_buffer_too_large_to_copy_is_checked_by_its_digest(data, monkeypatch):
    monkeypatch.setattr(snapshot, "COPIED_BYTES_MAX", 0)

    with pytest.raises(ProgramError, match="Training changed `steps`"):
        try_job(recipe(UNSAVED["an integer buffer"][0]), data, 1)


@pytest.mark.parametrize(
    "parts",
    [
        {"init": "self.register_buffer('order', torch.from_numpy(OS.permutation(99)))"},
        {"init": "self.order = random.SystemRandom().sample(range(99), 99)"},
        {"init": "self.order = nn.Parameter(torch.tensor(OS.random(4)), requires_grad=False)"},
        {"top": "order = OS.permutation(99)"},
    ],
)
def test_a_constant_that_differs_between_runs_is_rejected_before_the_job_is_proposed(parts):
    with pytest.raises(ProgramError, match="different values for `order`"):
        with_start_file(JobSpec.parse(recipe(parts)).recipe)


def test_a_member_with_other_integer_buffers_cannot_take_part(data, monkeypatch):
    monkeypatch.setenv("ORDER", "1")
    parts = {"init": "self.register_buffer('order', torch.tensor(int(os.environ['ORDER'])))"}
    plan, parameters, *_ = prepared(parts, data)
    monkeypatch.setenv("ORDER", "2")

    with pytest.raises(ProgramError, match=r"frozen tensors differ.*`order`"):
        load(plan, parameters)


def test_the_digest_of_a_released_model_does_not_cover_integer_buffers(data):
    frozen = "self.body.requires_grad_(False)"
    _, released = frozen_digests(build(JobSpec.parse(recipe({"init": frozen})).recipe))

    evaluated, saved = evaluated_and_saved({"init": f"{frozen}; {COUNTER}"}, data, frozen=released, version=1)

    np.testing.assert_allclose(evaluated, saved, atol=1e-6)


def test_a_frozen_model_is_built_once_and_its_optimizer_survives_the_rounds(data):
    parts = {
        "init": "self.body.requires_grad_(False)",
        "optimizer": "KEPT = KEPT or Sgd(model)",
        "before": "assert (KEPT.steps if KEPT else 0) == 4 * (config['round'] - 1)",
    }
    plan, parameters, features, labels = prepared(parts, data)

    for trained in train_rounds(plan, parameters, features, labels, 3):
        predictions(plan, trained, features)

    assert variables_of(plan.recipe)["BUILDS"] == [True]


def test_a_model_that_predicts_at_random_is_not_mistaken_for_one_with_unsaved_state(data):
    parts = {"init": COUNTER, "forward": f"{PLAIN} + random.random() / 100", "step": "model.steps += 1"}

    assert try_job(recipe(parts), data, 3).held_out.auc > 0.9


def test_a_failed_round_leaves_nothing_behind(data):
    parts = {**UNSAVED["gradual unfreezing"][0], "step": "raise ValueError"}
    plan, parameters, features, labels = prepared(parts, data)
    before = predictions(plan, parameters, features)

    with pytest.raises(ProgramError, match="ValueError"):
        next(train_rounds(plan, parameters, features, labels, 1))

    torch.testing.assert_close(predictions(plan, parameters, features), before)


def test_a_saved_tensor_that_training_removes_is_named(data):
    with pytest.raises(ProgramError, match=r"removed or reshaped `head\.bias`"):
        try_job(recipe({"before": "model.head.bias = None"}), data, 1)
