"""The limit on a model's size, which the proposer checks, and each member on its own."""

import json

import pytest

from node.app.authoring.files.jobfile import read_proposal
from node.base.ml.ports import LearnerError
from node.engine.training.algorithms import algorithm_of
from node.learning.spec import size
from node.ledger.contracts.training import JobState
from tests.tools.training import TrainingWorld

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}
UPGRADE = "More than 67,108,864 need protocol version 3, but the network has 2. .*lepton network upgrade"
UPGRADE_TO_6 = "More than 268,435,456 need protocol version 6, but the network has .*lepton network upgrade"


def program(values):
    model, start = {"kind": "program", "source": "pass"}, {"sha256": "0" * 64, "values": values}
    return RECIPE | {"model": model, "start": start}


def mlp(*hidden):
    return RECIPE | {"model": {"kind": "mlp", "hidden": hidden}}


def call(folder, recipe, protocol):
    file = folder / "job.json"
    file.write_text(json.dumps({"name": "large", "purpose": "tests", "rounds": 1, "recipe": recipe}))
    return read_proposal(file, count=3, protocol=protocol).call(protocol)


@pytest.mark.parametrize(
    ("recipe", "protocol"), [(program(2**26), 2), (program(2**28), 3), (mlp(9_000, 9_000), 3), (program(2**32), 6)]
)
def test_a_model_within_the_limit_can_be_proposed(tmp_path, recipe, protocol):
    assert call(tmp_path, recipe, protocol)[0].startswith("propose")


@pytest.mark.parametrize(
    ("recipe", "protocol", "reason"),
    [
        (program(2**26 + 1), 2, UPGRADE),
        (mlp(9_000, 9_000), 2, UPGRADE),
        (program(2**28 + 1), 5, UPGRADE_TO_6),
        (program(2**32 + 1), 6, "4294967296"),
        (mlp(16_384, 16_384), 3, UPGRADE_TO_6),
        (mlp(16_384, 16_384), 2, UPGRADE_TO_6),
    ],
)
def test_a_larger_model_is_rejected_at_proposal(tmp_path, recipe, protocol, reason):
    with pytest.raises(LearnerError, match=reason):
        call(tmp_path, recipe, protocol)


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("recipe", "protocol", "reason"), [(program(2**26 + 1), 2, UPGRADE), (mlp(16_384, 16_384), 5, UPGRADE_TO_6)]
)
async def test_members_cannot_approve_it_if_the_proposer_skips_the_check(tmp_path, recipe, protocol, reason):
    async with TrainingWorld(tmp_path, 1, protocol=protocol, recipe=json.dumps(recipe).encode()) as world:
        with pytest.raises(LearnerError, match=reason):
            algorithm_of(world.job, world.members["m0"].learner)


@pytest.mark.virtual_time
@pytest.mark.parametrize(("protocol", "state"), [(2, JobState.FAILED), (3, JobState.DONE)])
async def test_a_model_that_grows_too_large_in_round_0_is_not_trained(tmp_path, monkeypatch, protocol, state):
    monkeypatch.setattr(size, "EARLIER_LIMITS", ((3, 599),))
    async with TrainingWorld(tmp_path, 3, length=600, protocol=protocol) as world:
        world.approve()

        await world.until_done()

        assert world.job.state is state
