"""FedProx matches training with the penalty added to the loss."""

import json

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.statistics import Scaling
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import train
from node.learning.training.start_model import with_start_file

FEATURES = np.random.default_rng(0).standard_normal((20, 1), np.float32)
LABELS = (FEATURES[:, 0] > 0).astype(float)
MODEL = "import torch\ndef build_model(config):\n    return torch.nn.Linear(1, 1)\n"
LOOP = """
def train(model, batches, config):
    optimizer = torch.optim.{optimizer}(model.parameters(), lr=0.2, weight_decay=0)
    base = [value.detach().clone() for value in model.parameters()]
    for inputs, targets in batches:
        optimizer.zero_grad()
        loss = torch.nn.functional.binary_cross_entropy_with_logits(model(inputs).squeeze(1), targets)
        distance = sum(((value - start) ** 2).sum() for value, start in zip(model.parameters(), base))
        (loss + {mu} / 2 * distance).backward()
        {step}
"""


@pytest.fixture(autouse=True)
def _programs_enabled(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


def trained(source, mu, optimizer="sgd", **fields):
    recipe = {
        "label": "y",
        "columns": [{"kind": "numeric", "name": "x", "range": [-2, 2], "indicate_missing": False}],
        "model": {"kind": "program", "source": MODEL + source},
        "training": {"epochs": 6, "batch_rows": None, "optimiser": optimizer, "learning_rate": 0.2, "proximal_mu": mu},
        "seed": 0,
    }
    recipe, start = with_start_file(JobSpec.parse(json.dumps(recipe | fields).encode()).recipe)
    preprocessing, base = prepare_from(recipe, Scaling({"x": (0, 1)}, {}), start)
    new, _ = train(preprocessing, base, FEATURES, LABELS, training_round=1, stream="a", progress=print, add_noise=False)
    return np.frombuffer(new, "<f4")


@pytest.mark.parametrize(("name", "optimizer"), [("sgd", "SGD"), ("adam", "AdamW")])
def test_every_training_loop_applies_the_proximal_term(name, optimizer):
    own_loop = LOOP.format(optimizer=optimizer, mu=0, step="optimizer.step()")
    unclipped = {"epsilon": 1, "rounds": 1, "max_grad_norm": 1000}

    expected = trained(LOOP.format(optimizer=optimizer, mu=2, step="optimizer.step()"), 0)

    assert trained("", 2, name) == pytest.approx(expected, abs=1e-5)
    assert trained("", 2, name, privacy=unclipped) == pytest.approx(expected, abs=1e-5)
    assert trained(own_loop, 2) == pytest.approx(expected, abs=1e-5)
    assert trained(own_loop, 0) != pytest.approx(expected, abs=0.05)


@pytest.mark.parametrize(
    ("step", "reason"),
    [("model.weight.data -= model.weight.grad", "with a torch.optim optimizer"), ("optimizer.step(int)", "closure")],
)
def test_a_loop_that_would_ignore_the_term_is_rejected(step, reason):
    with pytest.raises(LearnerError, match=f"proximal_mu.*{reason}"):
        trained(LOOP.format(optimizer="SGD", mu=0, step=step), 2)
