"""One inbox feeds both forms of `status`, the HTTP API, the dashboard, notifications and metrics."""

import asyncio
import html
import time

import pytest
from typer.testing import CliRunner

from node.api import Member
from node.api.remote import Forbidden, RemoteMember
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.registry import KINDS
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.daemon.applicants import Applicants
from node.app.daemon.inbox.reader import Inbox
from node.app.daemon.metrics import Metrics
from node.app.operations.table import OPERATIONS
from node.base.ports import Writes
from node.cli.main import lepton
from node.core.permits import Journal, Kind, Name, Stop
from node.edge.storage import write_card
from node.edge.transport import free_port
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.access import Operation
from node.ledger.memory import MemoryState
from node.testing.cluster import Cluster, ClusterMember
from node.web.notifications.events import current_events
from tests.members.test_metrics import scrape
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import proposed, signed_in
from tests.tools import inbox_items
from tests.tools.remote_user import token_of, use_laptop
from tests.tools.sharing import add_rows, say

DATA = "m1/rows"


async def status_text(*options, **variables):
    result = await asyncio.to_thread(CliRunner().invoke, lepton, [*options, "status"], env=variables)
    assert result.exit_code == 0, result.exception
    return " ".join(result.output.replace("│", " ").split())


async def pending_metrics(member):
    address = f"127.0.0.1:{free_port()}"
    metrics = Metrics(address, member.folder, member.up.store.chain, member.up.backend)
    serving = asyncio.create_task(metrics.run())
    try:
        await metrics.listening.wait()
        samples = await scrape(address)
    finally:
        serving.cancel()
        await asyncio.wait([serving])
    return {key[1]: count for key, count in samples.items() if key[0] == "lepton_approvals_pending" and count}


async def every_inbox(member, login, browser, token):
    """What each reader shows of the inbox."""
    async with Member(member.folder.root) as local, RemoteMember(login.address, token=token) as remote:
        return {
            "status": await status_text("--dir", str(member.folder.root)),
            "remote status": await status_text("--remote", login.address, LEPTON_TOKEN=token),
            "member.waiting": [entry["what"] for entry in (await remote.waiting())["inbox"]],
            "dashboard": html.unescape((await browser.open("/"))[2]),
            "notifications": [event.title for event in await current_events(local, member.org)],
            "metrics": await pending_metrics(member),
        }


async def ask_of_m1(cluster, folder):
    """Returns the ids of a request and an agreement by m2, and of a job."""
    await add_rows(cluster, DATA, "a,b\n1,2\n", folder)
    job = await proposed(cluster["m2"])
    request = await say(cluster, "m2", "access", "request", access.Ask(DATA, EVIL, Operation.DOWNLOAD, None, ""))
    tomorrow_ms = int(time.time() + 86_400) * 1000
    terms = agreements.Terms("Joint {study}", ("m1", "m2"), (DATA,), ("tests",), (Operation.TRAIN,), tomorrow_ms, "")
    return request, await say(cluster, "m2", "agreements", "draft", terms), job


async def kinds_at(member):
    return [entry["kind"] for entry in await member.up.backend.inbox()]


def test_every_item_names_an_operation():
    """Otherwise no user would see it."""
    operations = inbox_items.declared("operation")

    assert "jobs.approve" in operations
    assert operations <= OPERATIONS.keys()


async def test_all_readers_show_the_same_items_filtered_by_role(tmp_path, monkeypatch):
    use_laptop(monkeypatch, tmp_path / "laptop")
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, login, admin):
        request, agreement, job = await ask_of_m1(cluster, tmp_path)
        card = ClusterMember("m3", tmp_path / "m3").card
        Applicants(m1.folder.applicants).keep(card, "127.0.0.1")
        write_card(tmp_path / "m3.json", card)
        async with cluster["m2"].connect() as m2:
            await cluster.until_height((await m2.network.admit(tmp_path / "m3.json")).outcome.height)
        for_approvers = [f"m2 requests access to {DATA}: {EVIL}", "m2 proposed a training job: heart"]
        for_admins = [
            "m2 asks you to sign: Joint {study}",
            "m2 asks for your vote: admit m3",
            "m3 asks to join the network",
        ]

        seen = await every_inbox(m1, login, admin, token_of(m1, "ada", "admin"))
        approver = await signed_in(m1, login, "ana", roles=["approver"])
        limited = await every_inbox(m1, login, approver, token_of(m1, "ben", "approver"))

        for reader in ("status", "remote status", "member.waiting", "dashboard"):
            assert [text for text in for_approvers + for_admins if text not in seen[reader]] == [], reader
        for reader in ("remote status", "member.waiting", "dashboard"):
            assert [text for text in for_approvers + for_admins if text in limited[reader]] == for_approvers, reader
        assert f"lepton --remote {login.address} job show {job[:8]}" in seen["remote status"]
        assert seen["metrics"] == dict.fromkeys(("agreement", "request", "job", "motion", "applicant"), 1)
        subjects = ["An agreement", "A request for data", "A training job", *["A change to the network"] * 2]
        assert seen["notifications"] == [f"{subject} waits for your decision" for subject in subjects]
        assert [entry["page"] for entry in await m1.up.backend.inbox()] == [
            f"/agreements/{agreement.hex()}",
            f"/requests/{request.hex()}",
            f"/jobs/{job}",
            "/members#motions",
            "/members#applicants",
        ]
        assert EVIL not in (await admin.open("/"))[2]
        assert await kinds_at(cluster["m2"]) == ["job"]
        async with RemoteMember(login.address, token=token_of(m1, "eve", "analyst")) as analyst:
            with pytest.raises(Forbidden):
                await analyst.waiting()


async def test_decided_and_locally_stopped_proposals_leave_the_inbox(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        request, agreement, job = await ask_of_m1(cluster, tmp_path)
        assert await kinds_at(cluster["m1"]) == ["agreement", "request", "job"]

        await say(cluster, "m1", "agreements", "sign", agreements.Sign(agreement))
        await say(cluster, "m1", "access", "grant", access.Grant(request))
        journal_of(cluster["m1"].folder).append(Stop(Name.of(Kind.JOB, job)))

        assert await kinds_at(cluster["m1"]) == []


async def test_expired_agreement_does_not_wait(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        await ask_of_m1(cluster, tmp_path)
        shown = Shown("m1", cluster["m1"].up.store.state, Journal())
        now_ms = int(time.time()) * 1000

        assert len(list(KINDS[Kind.AGREEMENT].waiting(shown, now_ms))) == 1
        assert list(KINDS[Kind.AGREEMENT].waiting(shown, now_ms + 86_400_000)) == []


async def test_first_approval_replaces_its_proposal_and_counts_once(tmp_path):
    two = {"approvals": {"people": 2}}
    async with Cluster(2, network="memory", settings=two) as cluster, cluster["m1"].connect() as member:
        request, _, _ = await ask_of_m1(cluster, tmp_path)

        await member.requests.grant(request.hex())
        await member.submit("sharing", "authorize", sharing.Authorize(DATA, "m2"))

        assert [(entry["kind"], entry["what"]) for entry in await member.inbox() if entry["page"] == "/approvals"] == [
            ("request", f"Waiting for a second approver: request {request.hex()[:8]}"),
            ("second-approval", "Waiting for a second approver: access for m2"),
        ]
        assert await pending_metrics(cluster["m1"]) == {"agreement": 1, "request": 1, "job": 1, "second-approval": 1}


async def test_damaged_record_is_reported_and_hides_no_other_kind(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        _, agreement, _ = await ask_of_m1(cluster, tmp_path)
        m1 = cluster["m1"]
        state = MemoryState()
        state.apply(Writes(tuple(m1.up.store.state.scan(b"")), ()))
        state.apply(Writes(((f"agreements/agreement/{agreement.hex()}".encode(), b"damaged"),), ()))
        pending = PendingState(m1.org, bytes(32), state, WithdrawalFiles(m1.folder))

        entries = await Inbox(m1.org, m1.folder, pending, m1.up.backend.status, list).entries()

        assert [entry["kind"] for entry in entries] == ["request", "job", "unreadable"]
        assert "'agreement' may be missing" in entries[-1]["what"]
