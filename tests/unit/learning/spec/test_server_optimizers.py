"""The server optimizers against their formulas and PyTorch, and their untrusted terms and states."""

import numpy as np
import pytest
import torch

from node.base.ml.normalization import Span
from node.base.ml.ports import LearnerError
from node.core.averaging.fedavg import Application, Buffers
from node.core.averaging.sum import Layout, Total
from node.learning.spec.server_optimizers import OptimizerState, optimizer_of, term_of
from node.ledger.contracts.training.aggregation import OptimizerTerm
from tests.tools.averaging import SEED, encode_update, reduced
from tests.tools.server_optimizers import server_steps

CHANGES = np.random.default_rng(0).normal(scale=0.05, size=(12, 50))


def steps_of(term, changes=CHANGES):
    """Reloads the state in every round, as the daemon does."""
    file = None
    for change in changes:
        state = OptimizerState(term, change.size)
        if file is not None:
            state.load(file)
        yield state.next_step()(slice(0, change.size), change)
        file = bytes(state.file)


@pytest.mark.parametrize("name", ["adam", "yogi", "adagrad"])
def test_adaptive_optimizers_follow_the_paper(name):
    term = term_of(name, {})

    np.testing.assert_allclose([*steps_of(term)], [*server_steps(name, term.values, CHANGES)], atol=1e-8)


@pytest.mark.parametrize("settings", [{}, {"momentum": 0.9}, {"momentum": 0.9, "nesterov": True}])
def test_sgd_is_pytorchs(settings):
    model = torch.zeros(50, dtype=torch.float64)
    reference = torch.optim.SGD([model], lr=0.7, **settings)
    for change in CHANGES:
        model.grad = torch.from_numpy(-change)
        reference.step()

    np.testing.assert_allclose(
        sum(steps_of(term_of("sgd", {"server_learning_rate": 0.7, **settings}))), model, atol=1e-6
    )


def test_buffers_bypass_the_optimizer_in_every_block():
    size, buffer = 140_000, Span(65_000, 70_000)
    layout, base, new = Layout(size), np.zeros(size, np.float32), np.empty(size, np.float32)
    result = reduced([encode_update(layout, base, base + 0.25, 0, SEED).update], [7])
    state = OptimizerState(term_of("sgd", {"server_learning_rate": 2.0, "momentum": 0.5}), size)

    for _ in range(2):
        Application(
            base, Total(layout, [result], [7]), 0, new, buffers=Buffers((buffer,)), optimizer=state.next_step()
        ).apply_all()

    expected = np.full(size, 0.75)
    expected[buffer.start : buffer.stop] = 0.25
    np.testing.assert_array_equal(new, expected)


def test_the_state_has_no_subnormal_numbers():
    state = OptimizerState(term_of("adam", {}), 1)
    state.next_step()(slice(0, 1), np.array([1e-20]))

    assert np.frombuffer(state.file[8:], "<f4")[1] == 0


@pytest.mark.parametrize(
    "term",
    [
        OptimizerTerm("state", "{}"),
        OptimizerTerm("\x1b[2J", "{}"),
        OptimizerTerm("adam", "{}"),
        OptimizerTerm("adagrad", '{"server_learning_rate": 0.1, "tau": 0.0}'),
        OptimizerTerm("adagrad", '{"server_learning_rate": 0.1, "tau": NaN}'),
        OptimizerTerm("adagrad", '{"server_learning_rate": 0.1, "tau": 0.1, "tau": 0.2}'),
    ],
)
def test_a_proposal_must_state_a_known_optimizer_with_all_its_settings(term):
    with pytest.raises(LearnerError, match="Invalid server optimizer") as caught:
        optimizer_of(term)
    assert str(caught.value).isprintable()


@pytest.mark.parametrize("file", [bytes(11), b"\xff" * 8 + bytes(4), bytes(8) + np.float32("nan").tobytes()])
def test_an_invalid_state_is_rejected(file):
    with pytest.raises(LearnerError, match="server optimizer's state"):
        OptimizerState(term_of("adagrad", {}), 1).load(file)
