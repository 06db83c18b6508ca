"""What `Start` version 3 changes, and that jobs of version 2 keep their results."""

import json

import pytest
import safetensors.torch
import torch

from node.base.ml.ports import LearnerError
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.dry_run import try_job
from node.learning.evaluation.predict import predict
from node.learning.program.catalog import builtin_programs
from node.learning.program.instance import restart_program
from node.learning.program.loader import unload_program
from node.learning.program.modules import build
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.training import start_model

pytestmark = pytest.mark.tier("ci")

HEADER = """
import torch
from torch import nn

X = torch.linspace(-1, 1, 40).reshape(-1, 1)
build_model = lambda config: nn.Linear(1, 1)
load_data = lambda path, config: (X, 50 + 10 * X[:, 0])
"""
AGE = {"kind": "numeric", "name": "age"}


@pytest.fixture(autouse=True)
def _process_for_programs(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    restart_program()
    unload_program()


@pytest.fixture(params=[2, 3])
def version(request, monkeypatch):
    """Local runs use this version instead of the latest."""
    with_start = start_model.with_start
    monkeypatch.setattr(start_model, "with_start", lambda recipe, file, _: with_start(recipe, file, request.param))
    return request.param


def recipe(source, optimiser="sgd", learning_rate=0.2, **changes):
    training = {"epochs": 4, "batch_rows": 10, "optimiser": optimiser, "learning_rate": learning_rate}
    fields = {"model": {"kind": "program", "source": HEADER + source}, "training": training, "seed": 1, "label": AGE}
    return json.dumps(fields | changes).encode()


def test_a_programs_output_is_in_the_labels_units_from_version_3(version, tmp_path):
    model = train_baseline(recipe(""), [tmp_path], 5)

    assert safetensors.torch.load(model)["bias"].item() == pytest.approx(50 if version == 3 else 0, abs=0.5)
    assert predict(model, tmp_path) == pytest.approx(torch.linspace(40, 60, 40).tolist(), abs=0.1)


def test_the_trial_says_in_which_units_the_program_gets_its_targets(version, tmp_path):
    (note,) = try_job(recipe(""), tmp_path, 1).notes

    assert ("set standardize_targets = true" if version == 3 else "outputs are standardized") in note


def test_diverging_on_raw_targets_suggests_standardizing_them(tmp_path):
    with pytest.raises(LearnerError, match="set standardize_targets = true"):
        try_job(recipe("", learning_rate=50), tmp_path, 3)


def test_a_built_in_program_standardizes_its_targets_without_a_field_that_older_daemons_reject():
    fields = json.loads(recipe("")) | {"columns": [{"kind": "numeric", "name": "x"}]}
    fields["model"]["source"] = builtin_programs()["perceptron"]

    older, newer = (start_model.with_start_file(JobSpec.from_json(fields).recipe, number)[0] for number in (2, 3))

    assert not older.has_raw_targets
    assert not newer.has_raw_targets
    assert "standardize_targets" not in older.model_dump()


def test_a_frozen_parameter_leaves_the_children_in_training_mode_from_version_3(version, tmp_path):
    source = """
def build_model(config):
    model = nn.Sequential(nn.Linear(1, 1), nn.Dropout(0.1))
    model.constant = nn.Parameter(torch.ones(1), requires_grad=False)
    return model

def loss(model, batch):
    assert model[1].training == (VERSION == 3)
    return model(batch[0]).square().mean()
""".replace("VERSION", str(version))

    assert train_baseline(recipe(source), [tmp_path], 1)


def test_16_bit_steps_add_up_across_rounds_from_version_3(version, tmp_path):
    source = """
def build_model(config):
    model = nn.Linear(1, 1, bias=False).bfloat16()
    nn.init.ones_(model.weight)
    return model

loss = lambda model, batch: -model.weight.float().sum()
"""

    model = train_baseline(recipe(source, learning_rate=1e-4), [tmp_path], 10)

    # A round's 16 steps are less than half of the spacing of bfloat16 at 1.
    expected = 1.016 if version == 3 else 1
    assert safetensors.torch.load(model)["weight"].item() == pytest.approx(expected, abs=1e-4)


def test_the_trial_evaluates_before_each_round_as_a_job_does(tmp_path):
    source = """
def build_model(config):
    return nn.Sequential(nn.Linear(1, 1).requires_grad_(False), nn.Linear(1, 1))

def evaluate(model, batches, config):
    model[0].weight += 1
    return {}
"""
    with pytest.raises(LearnerError, match=r"changed `0\.weight`"):
        try_job(recipe(source, learning_rate=0.01, held_out=True), tmp_path, 1)


def test_a_train_method_may_freeze_layers_and_return_nothing(tmp_path):
    source = """
class Net(nn.Sequential):
    def train(self, mode=True):
        super().train(mode)
        self[0].requires_grad_(False)

def build_model(config):
    model = Net(nn.Linear(1, 1), nn.Linear(1, 1))
    nn.init.ones_(model[0].weight)
    return model
"""
    job = recipe(source, held_out=True)

    assert try_job(job, tmp_path, 4).held_out.r_squared > 0.99
    assert safetensors.torch.load(train_baseline(job, [tmp_path], 2))["0.weight"].item() == 1


def test_the_start_file_holds_tensors_of_any_memory_layout():
    source = """
def build_model(config):
    model = nn.Conv2d(3, 4, 2).to(memory_format=torch.channels_last)
    model.register_buffer("projection", torch.randn(3, 5).T)
    model.scale = nn.Parameter(torch.tensor(2.0))
    return model
"""
    job = JobSpec.parse(recipe(source)).recipe

    stored, model = safetensors.torch.load(start_model.build_start_file(job)), build(job)

    assert torch.equal(stored["weight"], model.weight)
    assert torch.equal(stored["projection / 1024"] * 1024, model.projection)
    assert torch.equal(stored["scale"], model.scale)


def test_the_trial_warns_about_a_counter_that_the_model_file_lacks(tmp_path):
    source = """
def build_model(config):
    model = nn.Linear(1, 1)
    model.register_buffer("steps", torch.tensor(0))
    return model

def loss(model, batch):
    model.steps += 1
    return model(batch[0]).square().mean() / model.steps
"""
    assert any("training changes `steps`" in note for note in try_job(recipe(source), tmp_path, 1).notes)
