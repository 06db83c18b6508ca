"""People's own PyTorch models: what is shared of them, how they are trained, and what their authors are told."""

import json

import numpy as np
import pytest
import torch

from node.base.ml.normalization import NormLayer
from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.learning.data.summary import summarize
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import judge
from node.learning.program.catalog import builtin_programs
from node.learning.program.devices import SMALL_VALUES_MAX, place, select_device
from node.learning.program.errors import ProgramError
from node.learning.program.modules import build, load_tensors, shared_tensors
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, open_start, start_of
from node.learning.spec.preprocessing import pooled_layers, read_preprocessing, write_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE, RECIPE_BYTES_MAX, THREADS_VARIABLE
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import load
from node.learning.training.start_model import build_start_file, with_start_file

pytestmark = pytest.mark.tier("ci")

ADAPTED = """
from torch import nn

class Adapted(nn.Module):
    def __init__(self, inputs):
        super().__init__()
        self.frozen = nn.Linear(inputs, 4).requires_grad_(False)
        self.first = nn.Linear(4, 4)
        self.tied = self.first
        self.norm = nn.BatchNorm1d(4)
        self.last = nn.Linear(4, 1)

    def forward(self, rows):
        return self.last(self.norm(self.tied(self.first(self.frozen(rows)))))

def build_model(config):
    return Adapted(config["inputs"])
"""


@pytest.fixture(autouse=True)
def _process_for_programs(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


@pytest.fixture
def data(tmp_path):
    path = tmp_path / "rows.csv"
    rng = np.random.default_rng(3)
    rows = rng.normal(size=(400, 2))
    # Only both together tell the label: no linear model finds it.
    path.write_text("a,b,ill\n" + "".join(f"{a},{b},{int(a * b > 0)}\n" for a, b in rows))
    return path


def recipe(source, **changes):
    return json.dumps(
        {
            "label": "ill",
            "columns": [{"kind": "numeric", "name": "a"}, {"kind": "numeric", "name": "b"}],
            "model": {"kind": "program", "source": source, **changes.pop("model", {})},
            "training": {"epochs": 5, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.01},
            "seed": 5,
            **changes,
        }
    ).encode()


def test_a_program_learns_what_no_linear_model_can(data):
    model = train_baseline(recipe(builtin_programs()["perceptron"]), [data], 6)

    assert judge(model, [data]).auc > 0.95


def test_what_is_frozen_stays_and_what_is_tied_travels_once():
    module = build(JobSpec.parse(recipe(ADAPTED)).recipe)

    assert list(shared_tensors(module)) == [
        *("first.weight", "first.bias", "norm.weight", "norm.bias", "last.weight", "last.bias"),
        *("norm.running_mean / 1024", "norm.running_var, logarithm / 1024"),
    ]


def test_the_averages_of_normalisation_arrive_as_they_left():
    declared = JobSpec.parse(recipe(ADAPTED)).recipe
    module, other = build(declared), build(declared)
    module(torch.randn(64, 4, generator=torch.Generator().manual_seed(1)) * 1e-3)

    load_tensors(other, shared_tensors(module))

    assert module.norm.running_var[0] != 1
    for name, value in module.state_dict().items():
        if not name.endswith("num_batches_tracked"):
            torch.testing.assert_close(other.state_dict()[name], value)


def test_all_participants_begin_with_the_proposers_parameters(data):
    proposed, file = with_start_file(JobSpec.parse(recipe(ADAPTED)).recipe)
    _, (blob,) = summarize(recipe(ADAPTED), data)
    scaling = combine(proposed, {OrgId("a"): blob, OrgId("b"): blob})

    preparation, parameters = prepare_from(proposed, scaling, file)

    assert len(parameters) == 4 * preparation.length == 4 * proposed.start.values
    with pytest.raises(LearnerError, match="start file does not match the recipe"):
        prepare_from(proposed, scaling, file[:-4] + bytes(4))
    with pytest.raises(LearnerError, match="Use lepton job propose"):
        prepare_from(JobSpec.parse(recipe(ADAPTED)).recipe, scaling, b"")


def test_a_model_over_the_size_limit_is_rejected_with_its_size():
    large = "self.large = nn.Parameter(torch.zeros(1).expand(2**32))\n        self.tied ="
    source = "import torch" + ADAPTED.replace("self.tied =", large)

    with pytest.raises(LearnerError, match="4,294,967,337 values to average, but the limit is 4,294,967,296"):
        with_start_file(JobSpec.parse(recipe(source)).recipe)


def test_a_file_of_first_parameters_that_lies_about_itself_is_refused():
    file = build_start_file(JobSpec.parse(recipe(ADAPTED)).recipe)
    other = file.replace(b'"first.bias"', b'"zirst.bias"')

    with pytest.raises(LearnerError, match="sorted by name"):
        open_start(other, start_of(other))


def test_the_model_file_carries_the_program(data):
    preparation, _ = open_model(train_baseline(recipe(ADAPTED), [data], 1))

    assert read_preprocessing(preparation).recipe.model.source == ADAPTED


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ("def build_model(config:\n", "failed in the file, line 1: SyntaxError"),
        ("x = 1", "must define build_model"),
        ("def build_model(config):\n    return 3", "must return a torch.nn.Module, got int"),
        ("def build_model(config):\n    config = {}\n    return config['width']", "build_model, line 3: KeyError"),
        ("from torch import nn\ndef build_model(config):\n    return nn.ReLU()", "no trainable parameters"),
        (
            "from torch import nn\ndef build_model(config):\n    return nn.Linear(7, 1)",
            "failed in the model: RuntimeError",
        ),
        (
            "from torch import nn\ndef build_model(config):\n    return nn.Linear(config['inputs'], 2)",
            r"for a batch of 32, got \(32, 2\)",
        ),
    ],
)
def test_the_author_hears_what_is_wrong(data, source, words):
    with pytest.raises(ProgramError, match=words):
        train_baseline(recipe(source), [data], 1)


def test_a_program_may_read_the_data_and_weigh_its_errors_itself(tmp_path):
    source = """
import numpy as np
from torch import nn

def build_model(config):
    return nn.Sequential(nn.Flatten(), nn.Linear(6, config["outputs"]))

def load_data(path, config):
    found = np.load(path)
    return found["images"], found["places"]

def loss(model, batch):
    images, places = batch
    return nn.functional.cross_entropy(model(images), places.long(), label_smoothing=0.1)
"""
    path = tmp_path / "images.npz"
    places = np.arange(90) % 3
    images = np.zeros((90, 2, 3), np.float32)
    images[np.arange(90), 0, places] = 1
    np.savez(path, images=images, places=places)
    label = {"kind": "categorical", "name": "place", "categories": ["left", "middle", "right"]}

    found = judge(train_baseline(recipe(source, columns=[], label=label), [path], 20), [path])

    assert found.accuracy == 1


def test_a_programs_own_loss_knows_its_own_classes(data):
    source = (
        ADAPTED
        + """
def loss(model, batch):
    assert isinstance(model, Adapted)
    return nn.functional.mse_loss(model(batch[0]).squeeze(1), batch[1])
"""
    )

    assert judge(train_baseline(recipe(source), [data], 2), [data]).auc is not None


def test_no_program_runs_in_a_process_that_was_not_made_for_one(data, monkeypatch):
    monkeypatch.delenv(FILES_VARIABLE)

    with pytest.raises(ProgramError, match="Programs are disabled in this process"):
        train_baseline(recipe(ADAPTED), [data], 1)


def test_what_is_shipped_fits_into_a_recipe():
    assert {"digits", "perceptron"} <= set(builtin_programs())
    for source in builtin_programs().values():
        assert len(recipe(source)) < RECIPE_BYTES_MAX


def test_whoever_has_other_frozen_parameters_cannot_take_part(data):
    proposed, file = with_start_file(JobSpec.parse(recipe(ADAPTED)).recipe)
    other = proposed.model_copy(update={"start": proposed.start.model_copy(update={"frozen": "0" * 64})})
    _, (blob,) = summarize(recipe(ADAPTED), data)
    preparation, parameters = prepare_from(other, combine(other, {OrgId("a"): blob}), file)

    with pytest.raises(ProgramError, match="frozen tensors differ"):
        load(preparation, parameters)


@pytest.mark.cpu_only
def test_large_models_are_trained_on_all_cores_and_small_ones_on_one(monkeypatch):
    monkeypatch.setenv(THREADS_VARIABLE, "3")
    try:
        large, large_on = select_device(SMALL_VALUES_MAX + 1), torch.get_num_threads()
        small, small_on = select_device(SMALL_VALUES_MAX), torch.get_num_threads()
    finally:
        torch.set_num_threads(1)

    assert (large_on, small_on) == (3, 1)
    assert small == torch.device("cpu")
    assert large.type == ("cuda" if torch.cuda.is_available() else "mps" if torch.mps.is_available() else "cpu")


def test_frozen_parameters_count_toward_a_models_size(monkeypatch):
    monkeypatch.setenv(THREADS_VARIABLE, "3")
    backbone = torch.nn.Linear(SMALL_VALUES_MAX, 1).requires_grad_(False)
    try:
        place(torch.nn.Sequential(backbone, torch.nn.Linear(1, 1)))
        threads = torch.get_num_threads()
    finally:
        torch.set_num_threads(1)

    assert threads == 3


OWN_LOOP = """
import torch
from torch import nn

class TwoHeads(nn.Module):
    def __init__(self, inputs):
        super().__init__()
        self.body = nn.Sequential(nn.Linear(inputs, 16), nn.Tanh())
        self.label, self.again = nn.Linear(16, 1), nn.Linear(16, inputs)

    def forward(self, rows):
        return {"label": self.label(self.body(rows)).squeeze(1), "again": self.again(self.body(rows))}

def build_model(config):
    return TwoHeads(config["inputs"])

def train(model, batches, config):
    assert config["round"] >= 1 and config["device"] == str(model.label.weight.device)
    optimiser = torch.optim.RMSprop(model.parameters(), config["learning_rate"])
    for step, (rows, targets) in enumerate(batches, 1):
        found = model(rows)
        error = nn.functional.binary_cross_entropy_with_logits(found["label"], targets)
        optimiser.zero_grad()
        (error + 0.01 * nn.functional.mse_loss(found["again"], rows)).backward()
        optimiser.step()
    assert step == len(batches)
    return error

def predict(model, batch):
    rows, targets = batch
    return model(rows)["label"], targets
"""


def test_a_program_may_bring_its_own_loop_and_say_what_its_model_predicts(data):
    assert judge(train_baseline(recipe(OWN_LOOP), [data], 4), [data]).auc > 0.95


def test_a_loop_that_does_nothing_leaves_the_model_as_it_was(data):
    idle = recipe(f"{ADAPTED}\ndef train(model, batches, config): pass")

    assert train_baseline(idle, [data], 1) == train_baseline(idle, [data], 2)


@pytest.mark.parametrize(
    ("function", "words"),
    [
        ("def train(model, batches, config): return model", "train must return .* got Adapted"),
        ("def train(model, batches, config): return float('nan')", "The loss became NaN or infinite in round 1"),
        ("def train(model, batches, config): 1 / 0", "failed in train, line 19: ZeroDivisionError"),
        ("def predict(model, batch): return [1]", "predict must return .* for a batch of 32, got list"),
    ],
)
def test_the_author_hears_what_is_wrong_with_an_own_loop_or_prediction(data, function, words):
    with pytest.raises(LearnerError, match=words):
        judge(train_baseline(recipe(f"{ADAPTED}\n{function}"), [data], 1), [data])


def test_a_program_may_give_its_examples_as_a_dataset(tmp_path):
    source = """
import torch
from torch import nn

class Words(torch.utils.data.Dataset):
    def __init__(self, path):
        with open(path) as file:
            self.words = file.read().split()

    def __len__(self):
        return len(self.words)

    def __getitem__(self, at):
        return torch.tensor(list(self.words[at].encode())), "a" in self.words[at]

def build_model(config):
    return nn.Sequential(nn.EmbeddingBag(256, 4), nn.Linear(4, 1))

def load_data(path, config):
    return Words(path)
"""
    path = tmp_path / "words.txt"
    path.write_text("cat dog rat hen ant fox " * 20)

    assert judge(train_baseline(recipe(source, columns=[]), [path], 5), [path]).accuracy == 1


@pytest.mark.parametrize(("last", "warns"), [(255, True), (254, False)])
def test_the_owner_is_warned_when_load_data_returns_identical_inputs(data, last, warns):
    source = f"""{ADAPTED}
import numpy as np

def load_data(path, config):
    images = np.full((20, 3, 2, 2), 255, np.uint8)
    images[-1, -1, -1, -1] = {last}
    return images, np.arange(20) % 2
"""

    summary, _ = summarize(recipe(source, columns=[]), data)

    assert any("identical inputs" in note for note in summary["notes"]) == warns


@pytest.mark.parametrize(("version", "layers"), [(1, ()), (2, (NormLayer(mean=29, variance=33, channels=4),))])
def test_only_new_jobs_pool_their_batchnorm_statistics(data, version, layers):
    plan = read_preprocessing(open_model(train_baseline(recipe(ADAPTED), [data], 1))[0])
    declared = plan.recipe.model_copy(update={"start": plan.recipe.start.model_copy(update={"version": version})})

    preparation = write_preprocessing(plan.model_copy(update={"recipe": declared}))

    assert pooled_layers(preparation) == layers
    assert (b'"version":2' in preparation) == (version == 2)
