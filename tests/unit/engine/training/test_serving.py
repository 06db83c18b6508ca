"""Who may ask for what: each right is the ledger's word, and everything else is refused."""

import asyncio
import tracemalloc
from contextlib import AsyncExitStack, aclosing

import numpy as np
import pytest

from node.base.codec import decode, encode
from node.base.ports import BulkRefused
from node.base.types import Digest, OrgId
from node.core.averaging import SaltedStatistics, statistics_digest
from node.core.permits import EgressPolicy
from node.edge.storage.sealed import FileSealer
from node.edge.telemetry import SystemClock
from node.engine.exchange import Server
from node.engine.exchange.requests import ask_for
from node.engine.training.files import MODELS_KEPT, TrainingFiles, file_digest
from node.engine.training.requests import (
    LeavesRequest,
    ModelRequest,
    ModelTailRequest,
    ResultRequest,
    StatisticsRequest,
)
from node.engine.training.round_data import OwnInput, RoundData, RunningRound
from node.engine.training.serving import Server as TrainingServer
from node.ledger.contracts.training import TRAINING, Approve, Commit, Have, JobTerms, LeafHash, Prepared, Reduced
from node.testing.contract_bench import ContractBench
from tests.tools.averaging import result_of, update_of
from tests.tools.job_consent import MemoryJournal, job_gate, permit_jobs
from tests.tools.proposals import proposal
from tests.tools.training import FORGED_STATISTICS, TrainingWorld, VectorFedAvg

ORGS = [OrgId(f"m{at}") for at in range(4)]
M0, M1, M2, M3 = ORGS
OTHER = OrgId("other")
LENGTH = 2048
LEAF = 256


class NoTransport:
    """A member that reaches nobody."""

    def send(self, peer, message):
        raise AssertionError("nothing is sent")

    async def fetch(self, peer, request):
        raise AssertionError("nobody is asked")
        yield b""

    def connected(self):
        return frozenset()

    def cut(self, peer, seconds, reason):
        raise AssertionError("nobody is cut off")


class Desk:
    """The server of m0 in a job of four, at the wanted place."""

    def __init__(self, folder):
        self.bench = ContractBench(TRAINING, [*ORGS, OTHER])
        self.id, _ = self.bench.call(M0, *proposal(JobTerms("job", "tests", tuple(ORGS), 2, 1, b"")))
        for org in ORGS:
            self.bench.call(org, "approve", Approve(self.id, Digest(bytes(32)), 1))
        self.store = TrainingFiles(folder / "models", folder / "inputs", FileSealer(bytes(32)), lambda line: None)
        self.store.write_statistics(self.id, SaltedStatistics(bytes(32), b"counts"))
        self.data = data = RoundData(self.store, self.id, 1, LEAF, LeafHash.BLAKE3)
        self.own = update_of(np.arange(LENGTH, dtype=np.int32))
        data.keep(OwnInput(Digest(bytes(32)), self.own.root), self.own)
        self.result = data.fetched[0, 2] = result_of(np.arange(512, dtype=np.int32))
        self.model = self.store.write_model(self.id, 1, [b"the model"])
        self.preparation = RoundData(self.store, self.id, 0, LEAF, LeafHash.BLAKE3)
        running = {(self.id, 0): RunningRound(None, self.preparation), (self.id, 1): RunningRound(None, data)}
        self.server = Server(M0, NoTransport(), lambda org: None)
        journal = MemoryJournal()
        permit_jobs(M0, journal, self.bench.state, [self.id])
        gate = job_gate(M0, journal, self.bench.state, SystemClock(), EgressPolicy())
        self.server.register(
            TrainingServer(
                M0, self.bench.state, self.store, running, None, lambda job: VectorFedAvg(job, None), gate
            ).served()
        )

    def to(self, phase):
        steps = ["preparing", "committing", "reducing", "closing", "closed"]
        for step in steps[: steps.index(phase) + 1]:
            getattr(self, f"_{step}")()
        return self

    def _preparing(self):
        for org in ORGS:
            self.bench.call(org, "commit", Commit(self.id, 0, statistics_digest(self.store.statistics(self.id)), 0, 0))

    def _committing(self):
        for org in ORGS[:3]:
            self.bench.call(org, "prepared", Prepared(self.id, 0, Digest(bytes(32)), Digest(bytes(32)), LENGTH))

    def _reducing(self):
        for org in ORGS:
            self.bench.call(org, "commit", Commit(self.id, 1, self.own.root, 0, 0))

    def _closing(self):
        for at, org in enumerate(ORGS):
            self.bench.call(org, "reduced", Reduced(self.id, 1, 0, at, self.result.root))

    def _closed(self):
        for org in ORGS[:3]:
            self.bench.call(org, "have", Have(self.id, 1, self.model))

    async def ask(self, peer, request):
        return [chunk async for chunk in self.server.serve(peer, encode(ask_for(request)))]

    async def refused(self, peer, request):
        with pytest.raises(BulkRefused) as caught:
            await self.ask(peer, request)
        return str(caught.value)

    def leaves(self, index, number=1, owner=M0, have=None):
        return LeavesRequest(self.id, number, owner, 2 * index, 2 * index + 2, 2 * index if have is None else have)


@pytest.fixture
def desk(tmp_path):
    return Desk(tmp_path)


async def test_a_request_that_the_next_block_allows_is_held_until_it_comes(desk):
    desk.to("committing")
    asked = asyncio.create_task(desk.ask(M1, desk.leaves(1)))
    await asyncio.sleep(0)
    desk.server.changed()
    await asyncio.sleep(0)
    assert not asked.done()
    desk._reducing()
    desk.server.changed()
    assert await asked == await desk.ask(M1, desk.leaves(1)) != []


async def test_leaves_go_to_the_reducer_of_their_range_alone(desk):
    desk.to("reducing")
    assert len(await desk.ask(M1, desk.leaves(1))) == 1
    assert "neither the reducer" in await desk.refused(M2, desk.leaves(1))
    assert "neither the reducer" in await desk.refused(M3, desk.leaves(1))
    assert "neither the reducer" in await desk.refused(OTHER, desk.leaves(1))


async def test_leaves_of_another_update_than_the_committed_one_are_not_served(desk):
    desk.to("reducing")
    other = update_of(np.ones(LENGTH, dtype=np.int32))
    desk.data.keep(OwnInput(Digest(bytes(32)), other.root), other)
    assert "does not match its commitment" in await desk.refused(M1, desk.leaves(1))


async def test_the_second_copies_the_reducers_own_leaves_only(desk):
    desk.to("reducing")
    # m1 is m0's second: it copies m0's leaves of range 0. m2 is m1's second and has to wait for the closing.
    assert len(await desk.ask(M1, desk.leaves(0))) == 1
    assert "neither the reducer" in await desk.refused(M2, desk.leaves(1))
    desk._closing()
    assert "not failed to fetch the sum from m1" in await desk.refused(M2, desk.leaves(1))
    # Only what m0 finds itself counts, not what m2 says of m1.
    desk.data.lost.add((2, 4))
    assert len(await desk.ask(M2, desk.leaves(1))) == 1
    assert "neither the reducer" in await desk.refused(M3, desk.leaves(1))


@pytest.mark.parametrize("phase", ["preparing", "committing", "closed"])
async def test_leaves_are_not_given_outside_the_exchange(desk, phase):
    desk.to(phase)
    await desk.refused(M1, desk.leaves(1))


async def test_leaves_of_another_round_range_or_owner_are_refused(desk):
    desk.to("reducing")
    assert "not being exchanged now" in await desk.refused(M1, desk.leaves(1, number=2))
    assert "has no update" in await desk.refused(M1, desk.leaves(1, owner=M2))
    assert "neither the reducer" in await desk.refused(M1, LeavesRequest(desk.id, 1, M0, 0, 8, 0))
    assert "not between" in await desk.refused(M1, desk.leaves(1, have=4))
    assert "not between" in await desk.refused(M1, desk.leaves(1, have=-1))
    assert "has no update" in await desk.refused(M1, LeavesRequest(Digest(b"x" * 32), 1, M0, 0, 2, 0))


async def test_statistics_go_to_the_cohort_during_the_preparation(desk):
    assert "not a candidate" in await desk.refused(M1, StatisticsRequest(desk.id, M0))
    desk.to("preparing")
    (chunk,) = await desk.ask(M1, StatisticsRequest(desk.id, M0))
    assert decode(SaltedStatistics, chunk).blob == b"counts"
    assert "cohort" in await desk.refused(OTHER, StatisticsRequest(desk.id, M0))
    desk._committing()
    await desk.refused(M1, StatisticsRequest(desk.id, M0))


async def test_statistics_of_others_are_handed_on_to_the_cohort_alone(desk):
    desk.to("preparing")
    request = StatisticsRequest(desk.id, M3)
    assert "does not have the statistics" in await desk.refused(M1, request)
    desk.preparation.statistics[M3] = SaltedStatistics(bytes(32), b"of m3")
    (chunk,) = await desk.ask(M1, request)
    assert decode(SaltedStatistics, chunk).blob == b"of m3"
    assert "cohort" in await desk.refused(OTHER, request)
    desk._committing()
    await desk.refused(M1, request)


async def test_results_wait_until_the_contributors_are_final(desk):
    request = ResultRequest(desk.id, 1, 0, 2, 0)
    desk.to("reducing")
    assert "contributors are final" in await desk.refused(M1, request)
    desk._closing()
    assert len(await desk.ask(M1, request)) == 1
    assert "participants" in await desk.refused(OTHER, request)
    assert "does not have" in await desk.refused(M1, ResultRequest(desk.id, 1, 2, 4, 0))
    assert "not between 0 and 2" in await desk.refused(M1, ResultRequest(desk.id, 1, 0, 2, 2))
    desk._closed()
    assert len(await desk.ask(M1, request)) == 1


async def test_a_result_that_is_not_the_reported_one_is_not_given(desk):
    desk.result = result_of(np.ones(512, dtype=np.int32))
    desk.to("closing")
    assert "does not have" in await desk.refused(M1, ResultRequest(desk.id, 1, 0, 2, 0))


async def test_a_model_goes_to_participants_once_its_training_round_is_closed(desk):
    request = ModelRequest(desk.id, 1, desk.model)
    desk.to("closing")
    assert "no such model" in await desk.refused(M1, request)
    desk._closed()
    assert b"".join(await desk.ask(M1, request)) == b"the model"
    assert "participants" in await desk.refused(OTHER, request)
    assert "no such model" in await desk.refused(M1, ModelRequest(desk.id, 1, Digest(bytes(32))))


@pytest.mark.parametrize(("start", "tail"), [(4, b"model"), (9, b"\0"), (2**62, b"\0")])
async def test_the_tail_of_a_model_is_never_empty(desk, start, tail):
    desk.to("closed")
    assert b"".join(await desk.ask(M1, ModelTailRequest(desk.id, 1, desk.model, start))) == tail


async def test_slow_readers_of_a_model_do_not_hold_it_in_memory(desk):
    desk.model = desk.store.write_model(desk.id, 1, [bytes(16 << 20)])
    desk.to("closed")
    request = encode(ask_for(ModelRequest(desk.id, 1, desk.model)))

    async with AsyncExitStack() as stack:
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        for _ in range(8):
            answer = await stack.enter_async_context(aclosing(desk.server.serve(M1, request)))
            assert await anext(answer)
        held, _ = tracemalloc.get_traced_memory()

    assert held < 32 << 20


async def test_models_and_updates_are_kept_as_long_as_they_are_needed(desk, tmp_path):
    for number in range(MODELS_KEPT + 4):
        desk.store.write_model(desk.id, number, [bytes([number])])
    desk.store.forget(desk.id, MODELS_KEPT + 3, best=0)
    names = {path.name for path in (tmp_path / "models").glob("*/*")}
    assert names == {f"round-{number}.safetensors" for number in (0, *range(3, MODELS_KEPT + 4))}
    assert desk.store.statistics(desk.id) is None
    assert desk.store.find_model(desk.id, 5, file_digest(b"\x05")).name == "round-5.safetensors"
    assert desk.store.find_model(desk.id, 1, file_digest(b"\x01")) is None


async def test_files_that_somebody_put_beside_the_models_are_left_alone(desk, tmp_path):
    copy = desk.store.path(desk.id, 1).with_name("round-1-best.safetensors")
    copy.write_bytes(b"a copy")
    desk.store.forget(desk.id, MODELS_KEPT + 2)
    assert desk.store.find_model(desk.id, 1, file_digest(b"a copy")) is None
    assert copy.read_bytes() == b"a copy"
    assert not desk.store.path(desk.id, 1).exists()


async def test_private_files_are_sealed_on_disk(desk, tmp_path):
    (path,) = (tmp_path / "inputs").iterdir()
    sealed = path.read_bytes()
    assert b"counts" not in sealed
    path.write_bytes(sealed[:-1] + bytes([sealed[-1] ^ 1]))
    assert desk.store.statistics(desk.id) is None


async def test_forged_statistics_that_an_older_release_committed_to_are_not_served(tmp_path):
    desk = Desk(tmp_path).to("preparing")
    desk.store.write_statistics(desk.id, SaltedStatistics(bytes(32), FORGED_STATISTICS))

    assert "does not have the statistics" in await desk.refused(M1, StatisticsRequest(desk.id, M0))


@pytest.mark.virtual_time
async def test_a_member_does_not_commit_to_forged_statistics_that_an_older_release_stored(tmp_path):
    async with TrainingWorld(tmp_path, 4) as world:
        world.members[M1].engine._store.write_statistics(world.id, SaltedStatistics(bytes(32), FORGED_STATISTICS))
        world.approve()
        await world.until(lambda job: job.training_round > 0 or M1 in [c.org for c in job.current.commitments])

        assert M1 not in [commitment.org for commitment in world.record(0).commitments]
