"""The SCAFFOLD and Ditto scripts in `docs/examples` give the models of plain PyTorch loops over all sites."""

from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torch.func import functional_call, grad

import lepton

pytestmark = pytest.mark.tier("release")

EXAMPLES = Path(__file__).parents[3] / "docs" / "examples"
ROUNDS, RATE, STEPS = 4, 0.5, 3
SETTINGS = {"aggregation.weighting": "equal"}
ARGUMENTS = ["--lr", str(RATE), "--batch-size", "2"]


@pytest.fixture
def sites(tmp_path):
    """Each site repeats one example, so that the order of its batches cannot matter. Too few to select a model."""
    examples = {}
    for label, x in enumerate(np.random.default_rng(0).normal(scale=0.1, size=(3, 1, 64)).astype("f4")):
        path = tmp_path / f"site-{label}.npz"
        np.savez(path, x=x.repeat(2 * STEPS, 0), y=[label] * 2 * STEPS, x_val=x, y_val=[label])
        examples[path] = torch.tensor(x), torch.tensor([label])
    return examples


def initial():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        network = nn.Sequential(nn.Linear(64, 32), nn.Tanh(), nn.Linear(32, 10))

    def loss(vector, example):
        parts = vector.split([value.numel() for value in network.parameters()])
        named = {
            name: part.view_as(value) for (name, value), part in zip(network.named_parameters(), parts, strict=True)
        }
        return nn.functional.cross_entropy(functional_call(network, named, example[0]), example[1])

    return nn.utils.parameters_to_vector(network.parameters()).detach(), loss


def simulated(name, sites):
    return lepton.simulate(
        EXAMPLES / name / "train.py", [*sites], arguments=ARGUMENTS, rounds=ROUNDS, settings=SETTINGS
    )


def test_scaffold_follows_algorithm_1_of_its_paper(sites):
    model, loss = initial()
    control, controls = 0, [0] * len(sites)
    for _ in range(ROUNDS):
        trained, changes = [], []
        for at, example in enumerate(sites.values()):
            local = model
            for _ in range(STEPS):
                local = local - RATE * (grad(loss)(local, example) - controls[at] + control)
            changes.append((model - local) / (STEPS * RATE) - control)
            controls[at] = controls[at] + changes[-1]
            trained.append(local)
        model, control = sum(trained) / len(sites), control + sum(changes) / len(sites)

    result = simulated("scaffold", sites)

    expected = [loss(model, example).item() for example in sites.values()]
    assert list(result.rounds[-1].scores.values()) == pytest.approx(expected, rel=1e-3)


def test_ditto_follows_algorithm_2_of_its_paper(sites):
    model, loss = initial()
    personal = [model] * len(sites)
    for _ in range(ROUNDS):
        trained = []
        for at, example in enumerate(sites.values()):
            local = model
            for _ in range(STEPS):
                local = local - RATE * grad(loss)(local, example)
                personal[at] = personal[at] - RATE * (grad(loss)(personal[at], example) + 0.1 * (personal[at] - model))
            trained.append(local)
        model = sum(trained) / len(sites)

    result = simulated("ditto", sites)

    for own, example, metrics in zip(personal, sites.values(), result.rounds[-1].metrics.values(), strict=True):
        expected = [loss(one, example).item() for one in (own, model)]
        assert [metrics["loss"], metrics["shared_loss"]] == pytest.approx(expected, rel=1e-3)
