"""What a member says when its disk hangs or its daemon stops during a call, and what the others can do without it."""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial

import pytest
from typer.testing import CliRunner

from node.api import OutcomeUnknown
from node.api.membership import departure
from node.api.remote import RemoteMember
from node.app.admin.daemon_status import daemon_info
from node.app.admin.doctor.finding import Severity
from node.app.admin.doctor.gather import read_member
from node.app.admin.doctor.registry import examine
from node.app.folder.settings import read_settings
from node.base.codec import encode
from node.base.types import Parameters
from node.cli.main import lepton
from node.edge.rpc.client import OperatorClient, _outcome_unknown
from node.engine.watchdog import WRITE_S_MAX
from node.ledger.contracts.membership.contacts import Contact
from node.testing.cluster import Cluster
from node.web.attention import self_check
from node.web.notifications.events import finding_events
from tests.members.test_membership import in_force
from tests.members.test_testing_network import RECIPE
from tests.members.test_web import served
from tests.tools.inline_workers import inline_training
from tests.tools.remote_user import token_of, use_laptop
from tests.tools.site_files import write_sites

QUICK_ROUNDS = Parameters(round_timeout_ms=300)
CONTACT = Contact("ops@north.example")


def delay_writes(member, delay):
    """Await `delay()` before each write of a vote or a block."""

    async def delayed(write, *arguments, **options):
        await delay()
        await write(*arguments, **options)

    vote_log, store = member.up.engine._vote_log, member.up.store
    vote_log.append = partial(delayed, vote_log.append)
    store.commit = partial(delayed, store.commit)


@asynccontextmanager
async def hung_disk(member):
    """Yields a function that waits until a write hangs, and then lets the watchdog's limit pass."""
    hangs, works = asyncio.Event(), asyncio.Event()

    async def hang():
        hangs.set()
        await works.wait()

    async def pass_limit():
        await hangs.wait()
        for _ in range(WRITE_S_MAX):
            member.up.engine.watchdog.tick()

    delay_writes(member, hang)
    try:
        yield pass_limit
    finally:
        works.set()


async def test_hung_disk_is_a_problem_in_every_view_until_it_works_again():
    async with Cluster(4, network="memory", parameters=QUICK_ROUNDS) as cluster, cluster["m4"].serving():
        member = cluster["m4"]
        await cluster.until(lambda: member.up.backend.status()["votes"])
        async with hung_disk(member) as pass_limit:
            # One block for each proposer.
            for _ in range(4):
                record = await cluster["m1"].submit("membership", "contact", encode(CONTACT))
            await pass_limit()

            status = member.up.backend.status()
            printed = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(member.folder.root), "status"])
            snapshot = read_member(member.folder, read_settings(member.folder.root), daemon_info(status))

        (diagnosis,) = [finding for finding in examine(snapshot) if finding.area == "progress"]
        assert (status["votes"], status["problems"]["progress"], diagnosis.severity) == (False, 1, Severity.PROBLEM)
        assert "problem (progress)" in printed.output
        for view in (diagnosis, self_check(status, with_details=True), finding_events(status)):
            assert "a write to the disk has not finished" in str(view)
        await cluster.until(lambda: member.height >= record.height and member.up.backend.status()["votes"])
        assert member.up.backend.status()["findings"] == []


@pytest.mark.tier("release")
async def test_round_goes_on_without_a_member_whose_disk_hangs(tmp_path):
    job = {"name": "Disease", "purpose": "tests", "rounds": 2, "recipe": RECIPE}
    (file := tmp_path / "job.json").write_text(json.dumps(job))
    cluster = Cluster(4, network="memory", parameters=QUICK_ROUNDS, settings={"learning": {"unconfined": True}})
    with inline_training():
        async with cluster, cluster["m1"].connect(say=print) as client:
            proposed = await client.jobs.propose(file)
            await cluster.until_height(proposed.height)

            def state():
                return cluster["m1"].up.backend.jobs(proposed.transaction)[0]

            # It has seen the round open, and waits for the ledger to take its commitment.
            stuck, may_commit = cluster["m4"], asyncio.Event()
            submit_many, is_committing = stuck.up.submitter.submit_many, asyncio.Event()

            async def hold_commitment(calls):
                if calls[0][:2] == ("training", "commit"):
                    is_committing.set()
                    await may_commit.wait()
                return await submit_many(calls)

            stuck.up.submitter.submit_many = hold_commitment
            for member, rows in zip(cluster.running, write_sites(tmp_path, "abcd"), strict=True):
                (member.folder.root / "rows.csv").write_bytes(rows.read_bytes())
                assert (await member.up.backend.approve(proposed.transaction, "rows.csv", "", b"", ())).accepted
            await is_committing.wait()
            async with hung_disk(stuck) as pass_limit:
                await cluster["m1"].submit("membership", "contact", encode(CONTACT))
                await pass_limit()
                may_commit.set()

                await cluster.until(lambda: state()["state"] == "done", 90)

                assert "m4" not in state()["contributors"]


async def test_call_that_loses_its_daemon_names_the_transaction_that_takes_effect():
    async with Cluster(3, network="memory", parameters=QUICK_ROUNDS) as cluster:
        sender, other, _ = cluster.running
        await cluster.until(lambda: all(member.up.backend.status()["votes"] for member in cluster.running))
        await cluster.kill("m3")
        sending = asyncio.create_task(sender.client.submit("membership", "contact", CONTACT))
        await cluster.until(lambda: any(one.body.method == "contact" for one in other.up.engine.replica.waiting()))
        # The connection is ordered, so the id has arrived once a later call has its reply.
        await sender.client.status()

        await cluster.kill("m1")

        with pytest.raises(OutcomeUnknown) as lost:
            await sending
        await cluster.restart("m1")
        await cluster.restart("m3")
        await cluster.until(lambda: sender.up.store.chain.transaction(bytes.fromhex(lost.value.transaction)))
        details = await sender.client.ledger.transaction(lost.value.transaction)
        assert (details["method"], details["accepted"]) == ("contact", True)


@pytest.mark.tier("release")
async def test_unknown_outcome_reaches_remote_users_and_the_dashboard(monkeypatch, tmp_path):
    async def lose_reply(*_arguments, **_options):
        raise _outcome_unknown("ab" * 32)

    use_laptop(monkeypatch, tmp_path / "laptop")
    monkeypatch.setattr(OperatorClient, "submit", lose_reply)
    fields = {"title": "Study", "data[]": "x", "purposes[]": "tests", "operations[]": "train"}
    fields |= {"parties[]": "m2", "until": "2100-01-01"}
    async with served() as (member, login, browser):
        _, _, page = await browser.confirm("/do/agreements.draft", fields)
        async with RemoteMember(login.address, token=token_of(member, "ida", "admin"), say=print) as remote:
            with pytest.raises(OutcomeUnknown, match="lepton chain tx abab") as lost:
                await remote.agreements.draft(
                    "Study", data=["x"], purposes=["tests"], operations=["train"], parties=["m2"], until="2100-01-01"
                )

    assert "Outcome unknown" in page
    assert lost.value.transaction == "ab" * 32


@pytest.mark.parametrize("size", [2, pytest.param(3, marks=pytest.mark.tier("release")), 4])
async def test_member_can_be_killed_as_soon_as_it_has_left(size):
    async with Cluster(size, network="memory") as cluster:
        delay_writes(cluster["m2"], lambda: asyncio.sleep(0.1))

        await cluster["m2"].client.network.leave()
        await cluster.kill("m2")

        await cluster.until(lambda: "m2" not in in_force(cluster, "m1"))
        assert (await cluster["m1"].submit("membership", "contact", encode(CONTACT))).receipt.accepted


@pytest.mark.parametrize(
    ("voters", "linked", "voters_now", "linked_now", "is_released"),
    [
        ("ab", "b", "ab", "b", False),
        ("ab", "b", "b", "b", False),  # b has not stored the block yet.
        ("ab", "b", "ab", "", False),  # b may have failed.
        ("ab", "b", "b", "", True),
        ("abcd", "bcd", "abcd", "", True),  # The others are a quorum.
        ("abcd", "bc", "abcd", "", False),
        ("bc", "bc", "bc", "bc", True),  # A candidate.
    ],
)
def test_departure_is_complete_once_the_others_need_no_vote(voters, linked, voters_now, linked_now, is_released):
    def status(members, connected):
        peers = [{"org": org, "connected": org in connected} for org in "bcd"]
        return {"org": "a", "peers": peers, "agreement": {"members": members, "quorum": 2 * len(members) // 3 + 1}}

    assert departure.is_released(status(voters, linked), status(voters_now, linked_now)) == is_released
