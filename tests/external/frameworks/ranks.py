"""Runs a script with a callback on Lepton's ranks, and under `torchrun`, where the callback does nothing."""

import os
from contextlib import contextmanager

import safetensors.torch
import torch

from node.learning.script.process_group import EXIT_DELAY_S
from node.learning.script.ranks import ScriptRanks
from node.learning.spec.variables import ROUNDS_VARIABLE
from tests.external.frameworks.worker import assert_same
from tests.tools.ddp_script import torchrun

ROUNDS = 4
TRAIN = {"do": "train", "secret_seeds": False, "first_round": 1, "is_alone": False}


def run_under_torchrun(script, round_steps):
    """The initial model, and that after each round's steps. The script must save every step's in `states.pt`."""
    original = script.with_name("original.py")
    original.write_text(f"{script.read_text()}\nimport time\ntime.sleep({EXIT_DELAY_S})\n")
    torchrun(original, 2)
    return torch.load(script.with_name("states.pt"))[::round_steps][: ROUNDS + 1]


@contextmanager
def two_ranks(script):
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "ACCELERATE_USE_CPU": "true", ROUNDS_VARIABLE: str(ROUNDS)}
    ranks = ScriptRanks(2, script, [], "data", environment)
    try:
        yield ranks
    finally:
        ranks.stop()


def evaluate(ranks, state):
    return dict(ranks.call({"do": "evaluate", "secret_seeds": False}, _parts(state))[0]["metrics"])


def assert_trains(ranks, states, numbers):
    """Check that each round reproduces its state bit for bit. Returns the rounds' losses, and what `keep` lists."""
    losses = []
    for number in numbers:
        reply, (update, _, kept) = ranks.call(TRAIN | {"round": number}, _parts(states[number - 1]))
        assert_same(safetensors.torch.load(update), states[number])
        assert not reply["warnings"]
        losses.append(reply["loss"])
    return losses, kept


def assert_survives_a_restart(script, states):
    with two_ranks(script) as ranks:
        _, kept = assert_trains(ranks, states, [1, 2])
    with two_ranks(script) as ranks:
        ranks.call({"do": "restore", "first_round": 1}, [kept])
        assert_trains(ranks, states, [3, 4])


def finish(ranks, state):
    ranks.call({"do": "finish", "secret_seeds": False}, _parts(state))
    ranks.wait()


def _parts(state):
    return [safetensors.torch.save(state), b""]
