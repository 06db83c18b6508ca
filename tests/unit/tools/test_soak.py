"""The soak's plan, its arithmetic, and its judgement: checks must be able to fail."""

import subprocess
import sys
from itertools import islice

import pytest

from node.app.folder.settings import Folder
from node.app.practice.processes import ProcessCluster
from node.base.crypto import digest
from node.base.types import Digest, Height, OrgId
from node.edge.storage import SqliteStore
from node.ledger.contracts.sharing import Register
from node.ledger.genesis import genesis_writes
from tests.tools import ROOT
from tests.tools.founding import Founding, MemoryChain
from tests.tools.soak.checks import (
    acknowledged_once,
    failures_are_true,
    memory_flat,
    nothing_leaks,
    nothing_left,
    same_end,
    stopped_well,
)
from tests.tools.soak.diagnosis import Told, Truth, misdiagnoses
from tests.tools.soak.plan import ENDING, HALTING, ON_LINKS, FaultKind, episodes
from tests.tools.soak.watch import EVALUATED_BLOCKS_MIN, WARM_UP_BLOCKS, Sample, Slope, slope_of

ORGS = tuple(OrgId(f"m{number}") for number in range(1, 8))


@pytest.mark.parametrize("members", [4, 7])
@pytest.mark.parametrize("seed", range(10))
def test_only_a_tolerated_fault_is_overlapped_and_the_first_member_is_never_killed(seed, members):
    tolerated = (members - 1) // 3

    for episode in islice(episodes(seed, ORGS[:members], list(FaultKind)), 60):
        struck = [org for fault in episode.faults for org in fault.orgs]
        assert len(set(struck)) == len(struck)
        assert not any(fault.kind in HALTING for fault in episode.faults[:-1])
        for fault in episode.faults:
            assert (len(fault.orgs) > tolerated) == (fault.kind in HALTING) or fault.kind in ON_LINKS
            assert ORGS[0] not in fault.orgs or fault.kind not in ENDING


def test_the_same_seed_gives_the_same_faults_and_every_kind_comes_before_any_comes_again():
    kinds = list(FaultKind)
    first, again = (list(islice(episodes(3, ORGS, kinds), 30)) for _ in range(2))
    struck = [fault.kind for episode in first for fault in episode.faults]

    assert first == again
    assert set(struck[: len(kinds)]) == set(kinds)
    assert {len(episode.faults) for episode in first} == {1, 2}
    assert [episode.number for episode in first] == list(range(1, 31))


def told(status="m1 in network soak: 4 of 4 online.", **findings):
    return Told(
        status, [{"area": area, "says": says, "advice": ""} for area, texts in findings.items() for says in texts]
    )


SPLIT = Truth(cut={frozenset((near, far)) for near in ("m1", "m2") for far in ("m3", "m4")})
HALTED = "2 of 4 online. Not connected to: m3, m4. No quorum"
NO_QUORUM = ["no quorum: 2 of 4 members connected, 3 required; missing: m3, m4"]


def unconnected(why):
    return [f"{org} is not connected for 9 s: {why}" for org in ("m3", "m4")]


@pytest.mark.parametrize(
    ("truth", "said", "wrong"),
    [
        (Truth(), told(), []),
        (Truth(hung={"m1"}), told(), ["status does not name its hung disk", "doctor does not name its hung disk"]),
        (Truth(hung={"m2"}), told(), ["doctor does not name the stuck member m2"]),
        (
            Truth(stepped={"m1"}),
            told("warning (clocks)", clocks=["the clock of m2"]),
            ["doctor does not name its own clock"],
        ),
        (
            Truth(),
            told(clocks=["the clock of m2 is 300,000 ms ahead"]),
            ["doctor reports a wrong clock that is not there"],
        ),
        (SPLIT, told(HALTED, quorum=NO_QUORUM, links=unconnected("it is down or the network is split")), []),
        (
            SPLIT,
            told(HALTED, quorum=NO_QUORUM, links=unconnected("its daemon is stopped")),
            ["doctor blames the running daemon of m3", "doctor blames the running daemon of m4"],
        ),
    ],
)
def test_a_cause_that_is_missing_or_untrue_is_a_misdiagnosis(truth, said, wrong):
    assert list(misdiagnoses("m1", ORGS[:4], truth, said)) == wrong


async def test_what_was_acknowledged_is_looked_for_in_every_block_that_a_member_has(tmp_path):
    """A member that was wiped has none from before its snapshot: a soak of nine minutes called them moved."""
    cluster, chain = ProcessCluster(tmp_path, list(ORGS[:2])), MemoryChain(Founding())
    acknowledged, payloads = {}, []
    for number in range(4):
        call = Register(f"d{number}", Digest(digest("data")))
        transaction = chain.founding.transaction("ada", number, "sharing", "register", call)
        acknowledged[bytes(transaction.id)] = chain.height + 1
        payloads.append(transaction.body.payload)
        chain.extend(transaction)
    for org in cluster.orgs:
        path = Folder(cluster.folder(org)).ledger
        path.parent.mkdir(parents=True)
        async with await SqliteStore.open(path, chain.founding.chain, genesis_writes(chain.founding.genesis)) as store:
            for certified, executed in zip(chain.certified, chain.executed, strict=True):
                await store.commit(certified, executed.receipts, executed.writes)
            if org != cluster.orgs[0]:
                await store.prune(Height(3))

    assert acknowledged_once(cluster, acknowledged).holds

    for wrong in (dict.fromkeys(acknowledged, 4), {**acknowledged, b"0" * 32: 1}):
        assert not acknowledged_once(cluster, wrong).holds
    assert failures_are_true(cluster, failed=[b"never sent"], unknown=payloads).holds
    assert not failures_are_true(cluster, failed=payloads[:1], unknown=[]).holds


def reading(height=0, memory_mb=90.0, calls=6, tasks=30, files=40):
    return Sample(ORGS[0], 1, 0.0, height, memory_mb, files, tasks, calls)


def test_the_slope_is_that_of_the_line_after_warm_up():
    warm_up = [reading(height, 50 + height / 100) for height in range(0, WARM_UP_BLOCKS, 100)]
    after = [reading(height, 80 + height * 2 / 1_000) for height in range(WARM_UP_BLOCKS, WARM_UP_BLOCKS + 7_001, 100)]
    slope = slope_of([*warm_up, *after])

    assert slope is not None
    assert slope.mb_per_1000_blocks == pytest.approx(2.0)
    assert slope.blocks == 7_000


def test_without_blocks_after_warm_up_the_slope_is_not_judged():
    slope = slope_of([reading(height, 50 + height / 100) for height in range(0, WARM_UP_BLOCKS, 100)])

    assert slope is not None
    assert not slope.evaluated


def test_no_block_gives_no_slope():
    assert slope_of([reading(5), reading(5)]) is None


@pytest.mark.parametrize(
    ("blocks", "warm", "growth", "holds"),
    [
        (EVALUATED_BLOCKS_MIN, True, 5.0, False),
        (EVALUATED_BLOCKS_MIN, True, 0.01, True),
        (EVALUATED_BLOCKS_MIN - 1, True, 5.0, True),
        (EVALUATED_BLOCKS_MIN, False, 5.0, True),
    ],
)
def test_memory_is_judged_where_there_were_blocks_enough(blocks, warm, growth, holds):
    assert memory_flat([Slope(ORGS[0], 1, blocks, warm, 90.0, 99.0, growth)]).holds is holds


@pytest.mark.parametrize(
    ("late", "holds"),
    [
        (reading(calls=6), True),
        (reading(calls=7), False),
        (reading(calls=4), False),
        (reading(tasks=40), False),
        (reading(files=60), False),
    ],
)
def test_what_is_held_more_than_at_the_beginning_is_a_leak(late, holds):
    assert nothing_leaks(4, {ORGS[0]: reading()}, {ORGS[0]: late}).holds is holds


def test_two_heads_and_a_bad_exit_are_told():
    one = {"height": 5, "head_digest": "aa", "state_root": "bb"}

    assert same_end({"a": one, "b": dict(one)}).holds
    assert not same_end({"a": one, "b": {**one, "state_root": "cc"}}).holds
    assert stopped_well({ORGS[0]: 0}).holds
    assert not stopped_well({ORGS[0]: 0, ORGS[1]: -9}).holds


ASKS = "import sys; from pathlib import Path; from tests.tools.soak.checks import nothing_left;"
"""The folder's name is among its words, as with `scripts/search soak --dir`."""


@pytest.mark.tier("ci")
def test_what_runs_in_the_folder_is_found_and_who_asks_is_not(tmp_path):
    asked = [sys.executable, "-c", f"{ASKS} print(nothing_left(Path(sys.argv[1])).holds)", str(tmp_path)]
    said = subprocess.run(asked, cwd=ROOT, capture_output=True, text=True, check=True)

    assert said.stdout.strip() == "True"
    assert nothing_left(tmp_path).holds
    daemon = subprocess.Popen([sys.executable, "-c", "input()", str(tmp_path)], stdin=subprocess.PIPE)
    try:
        assert str(daemon.pid) in nothing_left(tmp_path).says
    finally:
        daemon.communicate(b"\n")
