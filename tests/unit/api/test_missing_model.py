"""What the client advises when a job's model is not in the member's folder."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from node.api import InvalidArgument
from node.api.models import Models

JOB = bytes(32)


@pytest.mark.parametrize(
    ("left_out", "advice"), [({}, "restore it with: lepton model restore"), ({"west": "it left"}, "an earlier round")]
)
async def test_a_member_that_left_is_not_told_to_restore_the_result(left_out, advice):
    client = SimpleNamespace(
        status=AsyncMock(return_value={"org": "west"}),
        job=AsyncMock(return_value={"id": JOB.hex(), "participants": ["west"], "left_out": left_out}),
        models=AsyncMock(return_value=[{"training_round": 9, "is_result": True, "path": None}]),
    )
    models = Models(SimpleNamespace(client=client, find=AsyncMock(return_value=JOB)))

    with pytest.raises(InvalidArgument, match=advice):
        await models.show("00")
