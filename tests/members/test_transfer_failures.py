"""An unexpected error in one transfer is logged with its traceback; the member and its other transfers go on."""

import asyncio

import pytest
from structlog.testing import capture_logs

from node.base.types import OrgId
from node.edge.vault import Copies
from node.engine.transfer.copies import CopyKeeper
from node.engine.transfer.fetching import VersionFetcher
from node.engine.transfer.sealing import Sealing
from node.ledger.contracts import access, replicas
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.ledger.contracts.replicas import Release, Replicate
from node.testing.cluster import Cluster
from tests.tools.sharing import add_rows, fetched, grant, say

BAD, GOOD = "m1/bad", "m1/good"
M2 = OrgId("m2")


@pytest.fixture
def failures():
    """Lists the logged errors."""
    with capture_logs() as entries:
        yield lambda: [entry["exc_info"] for entry in entries if entry["event"] == "a transfer failed"]


def break_method(monkeypatch, kind, name, is_affected):
    original = getattr(kind, name)

    def failing(self, *arguments):
        if is_affected(*arguments):
            raise IndexError(name)
        return original(self, *arguments)

    monkeypatch.setattr(kind, name, failing)


async def add_both(cluster, folder):
    for data in (BAD, GOOD):
        await add_rows(cluster, data, "age\n1\n", folder)


async def test_a_failed_fetch_is_stopped_for_good_and_can_be_started_again(tmp_path, monkeypatch, failures):
    async with Cluster(2, network="memory") as cluster:
        await add_both(cluster, tmp_path)
        for data in (BAD, GOOD):
            await grant(cluster, data, M2, Operation.DOWNLOAD)
        break_method(monkeypatch, VersionFetcher, "_keep", lambda arrival, *_: arrival.data == BAD)

        bad, good = await asyncio.gather(fetched(cluster[M2], BAD), fetched(cluster[M2], GOOD))
        await cluster.kill(M2)
        await cluster.restart(M2)

        assert (bad["state"], good["state"]) == ("stopped", "here")
        assert "unexpected IndexError" in bad["why"]
        assert [one["state"] for one in await cluster[M2].up.backend.arrivals()] == ["stopped", "here"]
        (error,) = failures()
        assert isinstance(error, IndexError)
        assert error.__traceback__ is not None
        monkeypatch.undo()
        assert (await fetched(cluster[M2], BAD))["state"] == "here"


async def test_a_failed_key_holds_up_no_other(tmp_path, monkeypatch, failures):
    async with Cluster(2, network="memory") as cluster:
        await add_both(cluster, tmp_path)
        state = cluster[M2].up.store.state
        break_method(monkeypatch, Sealing, "_seal", lambda id_, _: access.basis(state, id_).data == BAD)

        await grant(cluster, BAD, M2, Operation.DOWNLOAD)
        await cluster.until(failures)
        await grant(cluster, GOOD, M2, Operation.DOWNLOAD)

        assert (await fetched(cluster[M2], GOOD))["state"] == "here"
        assert [str(error) for error in failures()] == ["_seal"]


async def test_a_failed_copy_is_declined_and_a_failed_deletion_holds_up_no_other(tmp_path, monkeypatch, failures):
    async with Cluster(2, network="memory") as cluster:
        await add_both(cluster, tmp_path)
        book = view(cluster["m1"].up.store.state, replicas.NAME)
        break_method(monkeypatch, Copies, "keep", lambda copy: copy.data == BAD)
        break_method(monkeypatch, CopyKeeper, "_forget", lambda data, _: data == GOOD)

        for data in (BAD, GOOD):
            await say(cluster, "m1", "replicas", "replicate", Replicate(data, 1, M2))
        await cluster.until(lambda: any(replicas.dropped(book, BAD, 1)) and replicas.replica(book, GOOD, 1, M2).held_ms)
        await say(cluster, "m1", "replicas", "release", Release(GOOD, 1, M2))
        await cluster.until(lambda: len(failures()) == 2)
        await grant(cluster, GOOD, M2, Operation.DOWNLOAD)

        assert (await fetched(cluster[M2], GOOD))["state"] == "here"
        assert "unexpected IndexError" in dict(replicas.dropped(book, BAD, 1))[M2].why
        assert [str(error) for error in failures()] == ["keep", "_forget"]
