"""The tags that identify request types on the wire."""

from dataclasses import dataclass

import pytest

from node.engine import reachability
from node.engine.exchange import Served
from node.engine.exchange.requests import ask_for, tag_of
from node.engine.sync import requests as sync
from node.engine.tasks import requests as tasks
from node.engine.training import requests as training
from node.engine.transfer import requests as transfer
from tests.tools.links import Archive, Links

RELEASED = {
    "ReachRequest": reachability.ReachRequest,
    "SnapshotsRequest": sync.SnapshotsRequest,
    "SnapshotHeadRequest": sync.SnapshotHeadRequest,
    "SnapshotChunkRequest": sync.SnapshotChunkRequest,
    "TaskInput": tasks.TaskInput,
    "TaskResult": tasks.TaskResult,
    "TaskResultFile": tasks.TaskResultFile,
    "StatisticsRequest": training.StatisticsRequest,
    "LeavesRequest": training.LeavesRequest,
    "ResultRequest": training.ResultRequest,
    "ModelRequest": training.ModelRequest,
    "EnvelopeRequest": transfer.EnvelopeRequest,
    "RecordRequest": transfer.RecordRequest,
    "DigestsRequest": transfer.DigestsRequest,
    "ChunksRequest": transfer.ChunksRequest,
}


@pytest.mark.parametrize("tag", RELEASED)
def test_released_tags_never_change(tag):
    assert tag_of(RELEASED[tag]) == tag


def test_the_tag_is_sent_instead_of_the_class_name_and_is_not_part_of_the_body():
    @dataclass(frozen=True, slots=True)
    class Renamed(sync.SnapshotsRequest):
        pass

    ask = ask_for(Renamed())

    assert (ask.kind, ask.body) == ("SnapshotsRequest", b"")


async def test_a_request_type_without_a_tag_can_be_neither_sent_nor_served():
    @dataclass(frozen=True, slots=True)
    class Untagged:
        pass

    with pytest.raises(AttributeError, match=r"Untagged.*TAG"):
        ask_for(Untagged())
    with pytest.raises(AttributeError, match=r"Untagged.*TAG"):
        Links("ada")["ada"].serve([Served(Untagged, None, None)])


async def test_a_tag_cannot_be_registered_twice():
    with pytest.raises(AssertionError, match="PartsRequest is already registered"):
        Links("ada")["ada"].serve([*Archive([]).served(), *Archive([]).served()])
