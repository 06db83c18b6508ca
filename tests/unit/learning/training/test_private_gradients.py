"""Per-example gradients equal those of a plain PyTorch loop, and failed rows are reported."""

import json

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional
from torch.utils.checkpoint import checkpoint

from node.learning.data.batches import Batches
from node.learning.data.datasets import Examples, Pairs
from node.learning.data.rows import Rows
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.training.losses import loss_function
from node.learning.training.private_checks import require_private
from node.learning.training.private_gradients import ExampleGradients

CODES = torch.tensor(
    [[3, 1, 4, 0], [1, 5, 0, 0], [2, 6, 5, 3], [5, 0, 0, 0], [4, 4, 4, 0], [6, 2, 1, 1], [2, 3, 0, 0], [1, 6, 6, 2]]
)
LABELS = torch.tensor([0.0, 1, 1, 0, 1, 0, 0, 1])
ROWS = torch.arange(len(CODES))


@pytest.fixture(autouse=True)
def _programs_enabled(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


class Transformer(nn.Module):
    """Has a padding index, broadcast positions, a class token, a padding mask and tied weights."""

    def __init__(self, autocast=False):
        super().__init__()
        self.autocast = autocast
        self.tokens, self.positions = nn.Embedding(7, 8, padding_idx=0), nn.Embedding(4, 8)
        self.first = nn.Parameter(torch.randn(1, 1, 8))
        self.encoder = nn.TransformerEncoderLayer(8, 2, 16, dropout=0, batch_first=True)
        self.decoder, self.head = nn.Linear(8, 7), nn.Linear(7, 1)
        self.decoder.weight = self.tokens.weight

    def forward(self, codes):
        with torch.autocast("cpu", torch.bfloat16, enabled=self.autocast):
            values = self.tokens(codes) + self.positions(torch.arange(4, device=codes.device)[None])
            values = torch.cat([self.first.expand(len(codes), -1, -1), values], 1)
            values = self.encoder(values, src_key_padding_mask=functional.pad(codes == 0, (1, 0)))
            return self.head(self.decoder(values[:, 0]))


class Net(nn.Module):
    """Embeds the codes, and passes them through `body(layer, values)`."""

    def __init__(self, layer, body=lambda layer, values: layer(values), **options):
        super().__init__()
        self.tokens, self.layer, self.head = nn.Embedding(7, 4, padding_idx=0, **options), layer, nn.Linear(4, 1)
        self.body = body

    def forward(self, codes):
        return self.head(self.body(self.layer, self.tokens(codes)).mean(1))


def with_outside_reference():
    layer = nn.Linear(4, 4)
    weight = layer.weight
    return Net(layer, lambda layer, values: layer(values) @ weight)


def with_gradient_hook():
    network = Net(nn.Linear(4, 4))
    network.layer.weight.register_hook(torch.tril)
    return network


def attend(layer, values):
    return (layer(values) @ values.mT).softmax(-1) @ values


def with_batch_second(layer, values):
    return layer(values.transpose(0, 1)).transpose(0, 1)


NETWORKS = {
    "transformer": (Transformer, True),
    "autocast": (lambda: Transformer(autocast=True), True),
    "hand-written attention": (lambda: Net(nn.Linear(4, 4), attend), True),
    "batch second": (lambda: Net(nn.TransformerEncoderLayer(4, 2, 8, dropout=0), with_batch_second), True),
    "one layer twice": (lambda: Net(nn.Sequential(*[nn.Linear(4, 4), nn.ReLU(inplace=True)] * 2)), True),
    "convolution": (lambda: Net(nn.Sequential(nn.Conv1d(4, 4, 1), nn.GroupNorm(2, 4), nn.Tanh())), True),
    "lstm": (lambda: Net(nn.LSTM(4, 4, batch_first=True), lambda layer, values: layer(values)[0]), None),
    "sparse": (lambda: Net(nn.Tanh(), sparse=True), None),
    "checkpoint": (lambda: Net(nn.Linear(4, 4), lambda *call: checkpoint(*call, use_reentrant=True)), None),
    "control flow": (lambda: Net(nn.Linear(4, 4), lambda layer, x: layer(x) if x.isfinite().all() else x), False),
    "outside reference": (with_outside_reference, False),
    "gradient hook": (with_gradient_hook, False),
}
"""How to build each network, and whether vmap must run it. None leaves that to torch."""


def recipe_with(source=""):
    content = {
        "label": "y",
        "model": {"kind": "program", "source": f"import torch\ndef build_model(config): pass\n{source}"},
        "training": {"epochs": 1, "batch_rows": 50, "optimiser": "sgd", "learning_rate": 1},
        "privacy": {"epsilon": 4, "rounds": 2},
        "seed": 0,
    }
    return JobSpec.parse(json.dumps(content).encode()).recipe


def gradients_for(network, recipe, inputs=CODES):
    examples = Examples(Pairs(inputs, LABELS), np.arange(len(LABELS)))
    batches = Batches(recipe, examples, None, None, "", next(network.parameters()).device, print)
    return ExampleGradients(network, batches, loss_function(recipe))


def plain_gradients(network, inputs=CODES):
    """The oracle: one backward pass for each example."""
    rows, device = [], next(network.parameters()).device
    for codes, label in zip(inputs, LABELS, strict=True):
        network.zero_grad()
        scores = network(codes[None].to(device)).float().reshape(())
        functional.binary_cross_entropy_with_logits(scores, label.to(device)).backward()
        rows.append(torch.cat([value.grad.to_dense().reshape(-1) for value in network.parameters()]).cpu().double())
    network.zero_grad()
    return torch.stack(rows)


def assert_close(actual, expected, tolerance=1e-5):
    assert expected.any(1).all()
    assert ((actual.cpu() - expected).norm(dim=1) <= tolerance * expected.norm(dim=1)).all()


@pytest.mark.parametrize("name", NETWORKS)
@pytest.mark.tier("ci")
def test_gradients_equal_those_of_a_plain_loop(name):
    torch.manual_seed(0)
    build, is_vectorized = NETWORKS[name]
    network, calls = build(), []
    examples, expected = gradients_for(network, recipe_with()), plain_gradients(network)
    network.register_forward_pre_hook(lambda *_: calls.append(None))

    gradients = examples.compute(ROWS).gradients

    assert_close(gradients, expected, 0.02 if name == "autocast" else 1e-5)
    assert examples.failed is None
    assert is_vectorized in (None, len(calls) < len(ROWS))
    assert_close(plain_gradients(network), expected)


@pytest.mark.parametrize("name", ["transformer", "lstm"])
@pytest.mark.tier("ci")
def test_gradients_on_a_gpu_equal_those_on_the_cpu(name, simulated_device):
    network = NETWORKS[name][0]()
    expected = plain_gradients(network)

    examples = gradients_for(network.to(simulated_device), recipe_with())

    assert_close(examples.compute(ROWS)[0], expected, 1e-4)


@pytest.mark.parametrize("name", NETWORKS)
@pytest.mark.tier("ci")
def test_the_checks_accept_the_network(name):
    torch.manual_seed(0)
    recipe, rows = recipe_with(), Rows(8, {}, {}, None, (), examples=Examples(Pairs(CODES, LABELS), np.arange(8)))

    require_private(recipe, NETWORKS[name][0](), loss_function(recipe), rows)


@pytest.mark.parametrize("name", ["convolution", "control flow"])
def test_a_loss_that_squeezes_the_batch_dimension_has_the_same_gradients(name):
    network = NETWORKS[name][0]()
    recipe = recipe_with(
        "def loss(model, batch): return torch.nn.BCEWithLogitsLoss()(model(batch[0]).squeeze(), batch[1])"
    )

    assert_close(gradients_for(network, recipe).compute(ROWS)[0], plain_gradients(network), 1e-4)


def test_examples_of_different_lengths_have_their_own_gradients():
    network, ragged = Net(nn.Linear(4, 4)), [codes[codes > 0] for codes in CODES]

    assert_close(gradients_for(network, recipe_with(), ragged).compute(ROWS)[0], plain_gradients(network, ragged))


def test_a_model_that_mixes_its_batch_cannot_change_the_gradients_of_other_rows():
    network, changed = Net(nn.Linear(4, 4), lambda layer, values: layer(values + values.mean(0))), CODES.clone()
    changed[0] = 6

    before, after = (gradients_for(network, recipe_with(), codes).compute(ROWS)[0] for codes in (CODES, changed))

    assert not torch.equal(before[0], after[0])
    assert torch.equal(before[1:], after[1:])


def test_each_example_has_its_own_dropout_mask():
    torch.manual_seed(0)
    examples = gradients_for(Net(nn.Dropout(0.5)), recipe_with())

    assert len(examples.compute(torch.full((8,), 2))[0].unique(dim=0)) == 8


@pytest.mark.parametrize("name", ["transformer", "control flow"])
def test_a_failed_row_is_zero_and_is_reported_once(name):
    network, codes = NETWORKS[name][0](), CODES.clone()
    codes[5, 0] = 7
    examples = gradients_for(network, recipe_with(), codes)

    gradients = [examples.compute(ROWS) for _ in range(2)][-1].gradients

    assert not gradients[5].any()
    assert_close(gradients[ROWS != 5], plain_gradients(network)[ROWS != 5], 1e-4)
    assert str(examples.failed).startswith("1 of 8 rows failed")
    assert "index out of range" in str(examples.failed)
