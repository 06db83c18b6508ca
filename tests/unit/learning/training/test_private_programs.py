"""Which programs a private job accepts, and how it treats rows on which they misbehave."""

import json

import numpy as np
import pytest
import torch

from node.base.messages import is_warning
from node.base.ml.ports import LearnerError
from node.learning.data.batches import Batches
from node.learning.data.datasets import Examples, Pairs
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.privacy import describe_privacy
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.losses import loss_function
from node.learning.training.model import train
from node.learning.training.private_gradients import ExampleGradients
from node.learning.training.start_model import with_start_file
from node.learning.worker.messages import TrainReply
from node.learning.worker.output_checks import checked_training
from node.learning.worker.process import Worker

pytestmark = pytest.mark.tier("ci")

FEATURES = np.random.default_rng(0).standard_normal((12, 2), np.float32)
LABELS = np.arange(12) % 2.0
LINEAR = "nn.Linear(2, 1)"


@pytest.fixture(autouse=True)
def _programs_enabled(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


def recipe_json(model, extra="", **training):
    source = f"import torch\nfrom torch import nn\n{extra}\ndef build_model(config):\n    return {model}\n"
    recipe = {
        "label": "y",
        "columns": [{"kind": "numeric", "name": name, "range": [-2, 2], "indicate_missing": False} for name in "ab"],
        "model": {"kind": "program", "source": source},
        "training": {"epochs": 1, "batch_rows": 5, "optimiser": "sgd", "learning_rate": 1, **training},
        "privacy": {"epsilon": 4, "rounds": 2},
        "seed": 0,
    }
    return json.dumps(recipe).encode()


def propose(model, extra="", **training):
    """Return the preprocessing and initial parameters of a private job, as its proposer would build them."""
    recipe, start = with_start_file(JobSpec.parse(recipe_json(model, extra, **training)).recipe)
    return prepare_from(recipe, combine(recipe, {}), start)


def noiseless_update(preprocessing, base, features=FEATURES, weights=None):
    new, _ = train(
        preprocessing, base, features, LABELS, weights, training_round=1, stream="a", progress=print, add_noise=False
    )
    return np.frombuffer(new, "<f4") - np.frombuffer(base, "<f4")


def wrapper(forward):
    """The source of a module `Net` with a linear layer and a buffer."""
    return (
        "class Net(nn.Module):\n"
        "    def __init__(self):\n"
        "        super().__init__()\n"
        "        self.layer = nn.Linear(2, 1)\n"
        "        self.register_buffer('seen', torch.full((2,), 0.3))\n"
        f"    def forward(self, x):\n        {forward}\n"
    )


FAILS_IF_LARGE = wrapper("assert not (self.training and (x == 1.9).any()), 'too large'; return self.layer(x)")


def loss(expression):
    return f"def loss(model, batch):\n    scores, y = model(batch[0]).squeeze(1), batch[1]\n    return {expression}\n"


@pytest.mark.parametrize(
    ("model", "extra", "reason"),
    [
        (f"nn.Sequential(nn.BatchNorm1d(2), {LINEAR})", "", r"BatchNorm.* Freeze .*requires_grad_\(False\)"),
        (f"nn.Sequential(nn.BatchNorm1d(2, affine=False), {LINEAR})", "", "cannot be frozen"),
        (f"nn.Sequential(nn.BatchNorm1d(2, track_running_stats=False), {LINEAR})", "", "cannot be frozen"),
        (LINEAR, "def train(model, batches, config): pass", "defines `train`"),
        (LINEAR, "def collate(examples): pass", "defines `collate`"),
        (LINEAR, loss("-((scores - scores.logcumsumexp(0)) * y).mean()"), "depends on the other examples"),
        (LINEAR, loss("((scores - y) ** 2).sum()"), "must return the mean"),
        (LINEAR, loss("((scores - y) ** 2 * (1 + 9 * y)).sum() / (1 + 9 * y).sum()"), "weighted by class"),
        (LINEAR, loss("(scores + torch.randn_like(scores)).softmax(0).square().mean()"), "contrastive"),
        (
            "nn.Sequential(nn.Linear(2, 8), nn.TransformerEncoderLayer(8, 1, 4), nn.Linear(8, 1))",
            "",
            "in `1.self_attn`.*batch_first=True",
        ),
        ("Net()", wrapper("y = self.layer(x + getattr(self, 'last', 0)); self.last = x; return y"), "before it"),
        ("nn.Embedding(9, 1, max_norm=1)", "", "`max_norm`"),
        ("Net()", wrapper("self.layer.bias.data.copy_(x.mean()); return self.layer(x)"), "parameters `layer.bias`"),
        ("Net()", wrapper("return self.layer(x - x.mean(0))"), "in `Net`.* depends on the other examples"),
        ("Net()", wrapper("self.seen += x.sum(0); return self.layer(x)"), "changes the buffers `seen`"),
    ],
)
def test_an_incompatible_program_is_rejected_when_proposed(model, extra, reason):
    with pytest.raises(LearnerError, match=rf"cannot train with \[privacy\].*{reason}"):
        propose(model, extra)


@pytest.mark.parametrize(
    ("model", "extra"),
    [
        ("nn.Sequential(nn.Linear(2, 8), nn.ReLU(True), nn.LayerNorm(8), nn.Dropout(0.2), nn.Linear(8, 1))", ""),
        (f"nn.Sequential(nn.BatchNorm1d(2).requires_grad_(False), {LINEAR})", ""),
        (LINEAR, loss("nn.functional.smooth_l1_loss(scores, y)")),
        (LINEAR, loss("((scores - y) ** 2).mean() + model.weight.abs().sum()")),
        ("Net()", wrapper("self.scores = self.layer(x); return self.scores")),
        ("Net()", wrapper("return self.layer(x) + vars(self).setdefault('cache', torch.ones(1, device=x.device))")),
        (LINEAR, loss("((scores + torch.randn_like(scores) - y) ** 2).mean()")),
    ],
)
def test_a_compatible_program_trains_repeatedly_within_the_clipping_norm(model, extra):
    preprocessing, base = propose(model, extra)

    for _ in range(2):
        assert 0 < np.linalg.norm(noiseless_update(preprocessing, base)) <= 1


def test_a_row_on_which_the_program_fails_counts_as_zero():
    preprocessing, base = propose("Net()", wrapper("assert x.max() < 50; return self.layer(x)"))
    failing, not_a_number = FEATURES.copy(), FEATURES.copy()
    failing[7], not_a_number[7] = 99, -np.inf

    expected = noiseless_update(preprocessing, base, weights=(np.arange(12) != 7).astype(float))

    assert np.abs(expected).max() > 0.01
    assert noiseless_update(preprocessing, base, failing) == pytest.approx(expected, abs=1e-6)
    assert noiseless_update(preprocessing, base, not_a_number) == pytest.approx(expected, abs=1e-6)


def test_class_weights_also_apply_to_a_programs_own_loss():
    own = loss("nn.functional.binary_cross_entropy_with_logits(scores, y)")

    update = noiseless_update(*propose(LINEAR, own, positive_weight=4))

    assert update == pytest.approx(noiseless_update(*propose(LINEAR, positive_weight=4)), abs=1e-6)
    assert update != pytest.approx(noiseless_update(*propose(LINEAR, own)), abs=1e-2)


def test_a_dry_run_warns_of_weights_in_a_programs_loss(tmp_path):
    weighted = loss("nn.functional.binary_cross_entropy_with_logits(scores, y, pos_weight=torch.tensor(9.0))")

    trial = try_job(recipe_json(LINEAR, weighted), write_rows(tmp_path / "rows.csv", 0), 1)

    (warning,) = filter(is_warning, trial.notes)
    assert "set `class_weights` or `positive_weight`" in warning


def write_rows(path, large):
    """Write 40 rows. The first `large` ones fail in training with `FAILS_IF_LARGE`."""
    path.write_text("a,b,y\n" + "".join(f"{1.9 if row < large else row / 99},0,{row % 2}\n" for row in range(40)))
    return path


def test_the_worker_reports_failed_rows_and_completes_the_round(tmp_path):
    preprocessing, base = propose("Net()", FAILS_IF_LARGE)
    replies, data = [], write_rows(tmp_path / "rows.csv", 3)
    request = {"do": "train", "data": str(data), "org": "a", "training_round": 1}

    Worker(lambda *reply: replies.append(reply)).serve(request, [write_preprocessing(preprocessing), base])

    *progress, (header, (parameters,)) = replies
    reply = TrainReply.model_validate_json(json.dumps(header | {"parts": [len(parameters)]}))
    warning, clipping = checked_training(preprocessing.recipe, reply, parameters).warnings
    assert warning.startswith("3 of 40 rows failed in private training")
    assert "too large" in warning
    assert clipping.startswith("private training clipped")
    assert {header["line"] for header, _ in progress} == {"epoch 1 of 1"}


def test_a_dry_run_notes_failed_rows_and_fails_if_all_do(tmp_path):
    recipe = recipe_json("Net()", FAILS_IF_LARGE)

    trial = try_job(recipe, write_rows(tmp_path / "some.csv", 20), 1)

    assert [note for note in trial.notes if "of 30 rows failed" in note and "too large" in note]
    with pytest.raises(LearnerError, match=r"All 30 rows failed .* only noise.*too large"):
        try_job(recipe, write_rows(tmp_path / "all.csv", 40), 1)


def test_rows_with_gradients_that_are_not_finite_count_as_failed(tmp_path):
    recipe = recipe_json(LINEAR, loss("(scores - scores.detach()).abs().sqrt().mean()"))

    with pytest.raises(LearnerError, match=r"All 30 rows failed .* NaN or infinite"):
        try_job(recipe, write_rows(tmp_path / "rows.csv", 0), 1)


def test_the_checks_run_on_the_training_device(simulated_device):
    assert noiseless_update(*propose(LINEAR)).all()
    with pytest.raises(LearnerError, match="same device"):
        propose(LINEAR, loss("((scores - y) ** 2 * torch.ones(1)).mean()"))


def test_a_buffer_that_only_an_unusual_row_changes_is_not_sent():
    preprocessing, base = propose("Net()", wrapper("self.seen += (x > 50).sum(0); return self.layer(x)"))

    update = noiseless_update(preprocessing, base, np.full_like(FEATURES, 99))

    assert preprocessing.layout[-1].name.startswith("seen")
    assert update[:-2].all()
    assert not update[-2:].any()


def test_reports_and_model_files_say_that_epsilon_excludes_the_starting_model():
    preprocessing, base = propose(LINEAR)

    assert describe_privacy(preprocessing.recipe) == "ε = 4, δ = 1e-05 per row; ε excludes the starting model"
    assert rb"\"epsilon_excludes_starting_model\":true" in write_model(write_preprocessing(preprocessing), base)


def test_ignored_elements_of_one_mask_do_not_scale_the_gradients_of_other_examples():
    content = {
        "label": {"kind": "categorical", "name": "y", "categories": ["a", "b", "c"]},
        "model": {"kind": "program", "source": "def build_model(config): pass"},
        "training": {"epochs": 1, "batch_rows": 50, "optimiser": "sgd", "learning_rate": 1},
        "privacy": {"epsilon": 4, "rounds": 2},
        "seed": 0,
    }
    recipe, network = JobSpec.parse(json.dumps(content).encode()).recipe, torch.nn.Conv1d(1, 3, 1)
    masks = torch.tensor([[0, 1, 2, 0], [1, 1, 2, 0], [1, -100, -100, -100]])
    examples = Examples(Pairs(torch.ones(3, 1, 4), masks), np.arange(3))
    batches = Batches(recipe, examples, None, None, "", torch.device("cpu"), print)

    gradients = ExampleGradients(network, batches, loss_function(recipe))
    beside_full, beside_ignored = (gradients.compute(torch.tensor([0, other]))[0][0] for other in (1, 2))

    assert beside_full.any()
    assert beside_ignored.numpy() == pytest.approx(beside_full.numpy(), abs=1e-6)
