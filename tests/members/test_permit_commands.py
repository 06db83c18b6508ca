"""Listing, stopping and confirming permits."""

import asyncio
import json
import re
import time
from contextlib import asynccontextmanager

import pytest
from typer.testing import CliRunner

from node.api import DaemonRefused, InvalidArgument, Member
from node.api.remote import RemoteMember
from node.app.admin.integrity.journal import journal_parts
from node.app.admin.integrity.stores import Stores, find_damage
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
from node.app.daemon.consent.reporting import ConsentReport
from node.app.folder.settings import Folder
from node.app.folder.users import Users
from node.base.ports import PeerRefused
from node.base.types import OrgId
from node.cli.main import lepton
from node.core.permits import Kind, Name, Permit, Stop
from node.edge.rpc import AWAITS_SECOND
from node.engine.training.requests import ModelRequest
from node.ledger.contracts import access, agreements, privacy, replicas, rules, sharing
from node.ledger.contracts.access import Operation
from node.ledger.overlay import Overlay
from node.testing.cluster import Cluster
from node.web.i18n import Translations
from node.web.notifications.events import current_events
from tests.members.test_two_approvers import ANA, BEN, TWO, by
from tests.members.test_web import dashboard
from tests.members.test_web_access import proposed, signed_in
from tests.members.test_web_studies import confirmed
from tests.tools.forgery import forging
from tests.tools.sharing import add_rows, fetched, grant, say
from tests.tools.study_cluster import ANALYST, study_cluster

M1, M2 = OrgId("m1"), OrgId("m2")
DATA = "m1/rows"


@asynccontextmanager
async def granted(tmp_path, **options):
    async with Cluster(2) as cluster, cluster[M1].connect(**options) as member:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        yield cluster, member, (await grant(cluster, DATA, M2, Operation.DOWNLOAD)).hex()


def stop_locally(cluster, kind, id_):
    """Leaves the ledger as it is, like one that has revived the consent."""
    journal_of(cluster[M1].folder).append(Stop(Name.of(kind, id_), "ended"))


async def only(member, kind):
    (permit,) = [permit for permit in await member.permits.list(all=True) if permit["kind"] == kind]
    return permit


async def command(cluster, *words):
    result = await asyncio.to_thread(
        CliRunner().invoke, lepton, words, env={"LEPTON_DIR": str(cluster[M1].folder.root)}
    )
    assert result.exit_code == 0, result.exception
    return result.stdout


async def test_stopping_a_grant_revokes_it_and_bars_automatic_grants(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        (listed,) = await member.permits.list()
        assert (listed["id"], listed["data"], listed["recipients"]) == (id_, [DATA], [M2])

        await member.permits.stop(id_[:8], why="Done.")

        await cluster.until(lambda: access.grant_refusal(cluster[M2].up.store.state, bytes.fromhex(id_), time_ms=0))
        assert await member.permits.list() == []
        assert [change["event"] for change in (await member.permits.show(id_))["history"]] == ["permitted", "stopped"]
        await member.permits.confirm((await only(member, "automatic"))["id"])
        assert (await only(member, "automatic"))["state"] == "active"
        trail = "".join(path.read_text() for path in cluster[M1].folder.audit.iterdir())
        assert re.findall(r'"permit-(\w+)"', trail) == ["stopped", "confirmed"]


async def test_a_stopped_budget_stays_at_zero(tmp_path):
    async with granted(tmp_path) as (cluster, member, _):
        await member.privacy.set_budget("rows", epsilon=8, delta=1e-6)
        budget = await only(member, "budget")
        assert (budget["epsilon"], budget["delta"], budget["spent_epsilon"]) == (8, 1e-6, 0)

        await member.permits.stop(budget["id"])

        await cluster.until(lambda: privacy.budget(cluster[M1].up.store.state, DATA).limit == 1)
        assert journal_of(cluster[M1].folder).read().budget(DATA).limit == 0
        assert (await only(member, "budget"))["epsilon"] == 0
        assert "the budget is stopped, so no job or study can use" in await command(cluster, "privacy", "show", "rows")
        assert (await only(member, "grant"))["blocked"] == [M2]
        assert "The key is withheld" in await command(cluster, "permit", "list")
        (note,) = (await only(member, "grant"))["notes"]
        assert Translations("zh").message(note).startswith(f"{DATA} 设有隐私预算")


async def test_stopping_a_rule_closes_it_and_names_the_remaining_grants(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        line = rules.Line("requester == 'm2'", rules.Outcome.ALLOW, "A partner.")
        rule_set = rules.RuleSet("open", ("rows",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, "No."))
        await say(cluster, M1, "rules", "deploy", rules.Deploy(rule_set))
        rule = await member.permits.show((await only(member, "rule"))["id"])
        assert rule["terms"]["line 1"] == "allow when requester == 'm2'"

        outcome = await member.permits.stop(rule["id"])

        await cluster.until(lambda: not cluster[M1].up.backend.status()["withdrawals"])
        assert outcome.notes[0].startswith("This closes the whole contract")
        assert outcome.notes[1].endswith(f"lepton permit stop {id_[:12]}")
        assert (await member.contracts.get("open"))["history"][-1]["data"] == []
        assert (await only(member, "rule"))["state"] == "stopped"
        with pytest.raises(InvalidArgument, match="lepton contract upgrade"):
            await member.permits.confirm(rule["id"])


@pytest.mark.tier("release")
async def test_a_barred_members_request_is_declined_until_the_bar_is_lifted(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        rule_set = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ALLOW, "Open."))
        await say(cluster, M1, "rules", "deploy", rules.Deploy(rule_set))
        await member.permits.stop(id_)
        request = await say(cluster, M2, "access", "request", access.Ask(DATA, "other", Operation.DOWNLOAD, None, ""))
        await cluster.until(lambda: access.grant_refusal(cluster[M2].up.store.state, request, time_ms=0))

        assert (await only(member, "rule"))["blocked"] == [M2]
        assert await current_events(member, M1) == []
        await member.permits.confirm((await only(member, "automatic"))["id"])

        assert (await only(member, "rule"))["blocked"] == []


async def test_a_stopped_member_is_blocked_until_its_keys_are_confirmed(tmp_path):
    questions = []
    async with granted(tmp_path, confirm=questions.append) as (cluster, member, _):
        pin = await only(member, "member")
        key = journal_of(cluster[M1].folder).read().pinned_key(M2)

        await member.permits.stop(pin["id"])

        assert [permit["blocked"] for permit in await member.permits.list()] == [[M2]]
        assert (await member.data.list())[0]["grants"][0]["state"] == "blocked"
        assert "blocked" in await command(cluster, "data", "requests")
        await member.permits.confirm(pin["id"])
        assert f"organisation key: {key.hex()}" in questions[0].notes
        assert [permit["blocked"] for permit in await member.permits.list()] == [[]]


async def test_a_tightened_egress_policy_blocks_a_study_and_its_results():
    async with study_cluster(1) as net:
        await net.start()
        query = await net.ask()
        await net.result(query)
        job = net.job(query)
        request = ModelRequest(query, job.training_round, job.model)
        assert await net.fetch(ANALYST, "m1", request)

        await net.cluster.kill(M1)
        net.cluster._settings["egress"] = {"k_min": 10}
        await net.cluster.restart(M1)

        net.cluster[M1].folder.settings.write_text('org = "m1"\nlisten = "127.0.0.1:1"\n[egress]\nk_min = 10\n')
        async with Member(net.cluster[M1].folder.root) as member:
            study = await only(member, "study")
        assert study["blocked"] == [ANALYST]
        assert "egress policy" in study["notes"][0]
        await net.cluster.until(lambda: M1 in net.cluster[ANALYST].up.transport.connected())
        with pytest.raises(PeerRefused, match="egress policy"):
            await net.fetch(ANALYST, "m1", request)


async def test_a_stop_during_the_prompt_cancels_the_confirmation(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        await member.permits.stop(id_)
        bar = (await only(member, "automatic"))["id"]
        slow = Member(cluster[M1].folder.root, confirm=lambda _: stop_locally(cluster, Kind.AUTOMATIC, f"{DATA} {M2}"))

        with pytest.raises(InvalidArgument, match="stopped or changed meanwhile"):
            await slow.permits.confirm(bar)

        await member.permits.confirm(bar)
        assert (await only(member, "automatic"))["state"] == "active"
        with pytest.raises(InvalidArgument, match="does not wait for confirmation"):
            await member.permits.confirm(id_)


async def test_the_commands_need_neither_the_daemon_nor_a_readable_ledger(tmp_path):
    async with Cluster(2) as cluster:
        async with cluster[M1].connect():
            await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
            id_ = (await grant(cluster, DATA, M2, Operation.DOWNLOAD)).hex()
        await cluster.kill(M1)
        # Its log would mix with the output of the commands.
        await cluster.kill(M2)
        cluster[M1].folder.ledger.write_bytes(b"damaged" * 1000)
        forged = Permit(Name.of(Kind.BUDGET, DATA), "[red]\x1b[2J\nx", data=(DATA,), options=b"nan", limit=2**63 - 1)
        journal_of(cluster[M1].folder).append(forged)

        listed = await command(cluster, "permit", "list")
        stopped = json.loads(await command(cluster, "permit", "stop", id_[:6], "--json"))

        assert id_[:12] in listed
        assert "[red]\ufffd[2J\ufffdx" in listed
        assert stopped["code"] == "pending"
        assert "stopped by its owner" in await command(cluster, "permit", "show", id_)


async def test_a_revived_grant_does_not_look_valid_and_is_revoked_again(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        authorization = (await member.sharing.authorize("rows", M2)).id
        assert (await member.status())["unconfirmed"] == []
        assert (await member.data.list())[0]["authorized"] == [M2]

        stop_locally(cluster, Kind.GRANT, id_)
        stop_locally(cluster, Kind.GRANT, authorization)

        assert not (await member.requests.get(id_))["stands"]
        (data,) = await member.data.list()
        assert (data["authorized"], {each["state"] for each in data["grants"]}) == ([], {"revoked"})
        state = cluster[M2].up.store.state
        for each in (id_, authorization):
            await cluster.until(lambda each=each: access.grant_refusal(state, bytes.fromhex(each), time_ms=0))


async def test_a_forged_grant_is_reported_and_rejecting_it_ends_no_other(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        with forging(cluster, M2) as forger:
            forged = (await forger.call(M1, "sharing", "authorize", sharing.Authorize(DATA, M2))).hex()

        assert [claim["id"] for claim in (await member.status())["unconfirmed"]] == [forged]
        assert f"lepton permit show {forged[:12]}" in await command(cluster, "status")
        assert [event.page for event in await current_events(member, M1)] == [f"/permits?id={forged}"]
        await member.permits.stop(forged)
        assert (await member.status())["unconfirmed"] == []
        assert (await member.requests.get(id_))["stands"]


@pytest.mark.tier("release")
async def test_the_status_reports_a_malformed_ledger(tmp_path):
    class Forged(Overlay):
        revision = 0

        def get(self, key):
            return b"forged" if b"request/" in key else super().get(key)

    async with granted(tmp_path) as (cluster, _, _):
        node = cluster[M1].up
        state = PendingState(M1, node.chain, Forged(node.store.state), WithdrawalFiles(cluster[M1].folder))

        assert (
            "damaged or forged" in ConsentReport(node.gate, state, node._seen, lambda: False).status()["permits_error"]
        )


async def test_a_confirmation_needs_two_people_and_a_stop_voids_the_first(tmp_path):
    async with study_cluster(2, analyst=False, settings=TWO) as net, net.cluster[M1].connect() as member:
        id_ = (await only(member, "member"))["id"]
        await by(ANA, member.permits.stop(id_))

        assert (await by(ANA, member.permits.confirm(id_))).code == AWAITS_SECOND
        with pytest.raises(DaemonRefused, match="you gave the first approval"):
            await by(ANA, member.approvals.confirm(id_))
        stop_locally(net.cluster, Kind.MEMBER, M2)
        with pytest.raises(DaemonRefused, match="nothing was approved"):
            await by(BEN, member.approvals.confirm(id_))
        await by(ANA, member.permits.confirm(id_))
        assert (await only(member, "member"))["state"] == "stopped"
        await by(BEN, member.approvals.confirm(id_))

        pin = await only(member, "member")
        assert (pin["state"], pin["person"]) == ("active", "ben")
        assert (await member.audit.trail())["entries"][-1]["event"] == "permit-confirmed"


@pytest.mark.tier("release")
async def test_lists_show_stopped_studies_and_jobs_while_the_ledger_stalls():
    async with (
        study_cluster(2, analyst=False) as net,
        dashboard(net.cluster) as (m1, _, browser),
        Member(m1.folder.root) as member,
    ):
        study = (await net.start(amends=await net.start(), quota=50)).hex()
        job = await proposed(m1)
        await net.cluster.kill(M2)
        shown = await member.permits.show(study)
        assert (shown["quota"], shown["data"], shown["terms"]["options"]) == (50, ["rows.csv"], "none")
        with pytest.raises(InvalidArgument, match="lepton study approve"):
            await member.permits.confirm(study)

        outcome = await member.permits.stop(study, why="Consent ended.")
        stop_locally(net.cluster, Kind.JOB, job)

        assert outcome.code == "pending"
        listed = [(each["state"], each["reason"]) for each in await member.studies.list()]
        assert listed == [("withdrawn", "m1 withdrew: Consent ended.")] * 2
        assert "stopped here" in await command(net.cluster, "job", "list")
        for path in ("/studies", f"/studies/{study}", "/data"):
            assert "state withdrawn" in (await browser.open(path))[2], path
        for path in ("/jobs", f"/jobs/{job}"):
            assert "stopped here" in (await browser.open(path))[2], path


@pytest.mark.tier("release")
async def test_an_admin_confirms_a_grant_in_the_dashboard_and_an_approver_stops_it_remotely(tmp_path):
    async with Cluster(2) as cluster, dashboard(cluster) as (m1, login, _):
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        with forging(cluster, M2) as forger:
            id_ = (await forger.call(M1, "sharing", "authorize", sharing.Authorize(DATA, M2))).hex()
        journal_of(m1.folder).append(Permit(Name.of(Kind.KEY, DATA, M2), "<script>\u202e"))
        users = {role: await signed_in(m1, login, role, roles=[role]) for role in ("approver", "auditor", "analyst")}
        approver = users["approver"]

        for path, expected in (("/permits?all=yes", [200, 200, 403]), (f"/permits?id={id_}", [200, 403, 403])):
            assert [(await user.open(path))[0] for user in users.values()] == expected
        assert "your own records lack" in (await approver.open("/"))[2]
        assert "&lt;script&gt;\ufffd" in (await approver.open("/permits"))[2]
        admin = await signed_in(m1, login, "admin", roles=["admin"])
        async with RemoteMember(login.address, token=Users(m1.folder).issue("approver", "token", 600)) as remote:
            with pytest.raises(InvalidArgument, match="only an admin"):
                await remote.permits.confirm(id_)
            assert "raw rows" in await confirmed(admin, "permits.confirm", {"permit": id_})
            assert (await remote.permits.show(id_))["state"] == "active"
            await remote.permits.stop(id_)
            assert (await only(remote, "grant"))["state"] == "stopped"


def probe_journal(folder):
    return next((damage.says for damage in find_damage(journal_parts(Stores(folder, M2)))), None)


@pytest.mark.tier("release")
def test_the_doctor_finds_a_damaged_or_lost_journal(tmp_path):
    folder = Folder(tmp_path)
    assert probe_journal(folder) is None
    journal_of(folder).append(Stop(Name.of(Kind.MEMBER, M2), "a reason"))
    assert probe_journal(folder) is None

    folder.permits.write_bytes(folder.permits.read_bytes().replace(b"a reason", b"a season"))
    assert "is damaged" in probe_journal(folder)
    folder.permits.unlink()
    assert "is missing" in probe_journal(folder)


async def test_after_losing_the_journal_a_grant_is_confirmed_with_its_agreement(tmp_path):
    questions = []
    async with Cluster(4, network="memory") as cluster:
        await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
        expires_ms = time.time_ns() // 1_000_000 + 86_400_000
        terms = agreements.Terms("Trial", (M1, M2), (DATA,), ("research",), (Operation.DOWNLOAD,), expires_ms, "Cite.")
        agreement = await say(cluster, M1, "agreements", "draft", terms)
        await say(cluster, M2, "agreements", "sign", agreements.Sign(agreement))
        id_ = await say(
            cluster, M2, "access", "request", access.Ask(DATA, "research", Operation.DOWNLOAD, agreement, "")
        )
        await say(cluster, M1, "access", "grant", access.Grant(id_))
        await cluster.kill(M1)
        cluster[M1].folder.permits.unlink()
        cluster[M1].folder.votes.unlink()
        owner = await cluster.restart(M1)
        await cluster.until(lambda: owner.up.backend.status()["paused_because"] is None)

        async with owner.connect(confirm=questions.append) as member:
            assert [claim["kind"] for claim in (await member.status())["unconfirmed"]] == ["agreement", "grant"]
            assert (await member.data.list())[0]["grants"][0]["state"] == "unconfirmed"
            await member.permits.confirm(id_.hex())

            assert "also confirms (conditions): Cite." in questions[0].notes
            assert (await fetched(cluster[M2], DATA))["state"] == "here"
            (release,) = (await member.permits.show(id_.hex()))["releases"]
            assert release["what"].startswith("the key of version 1")
            await member.permits.stop(agreement.hex())
            assert await member.permits.list() == []


async def test_keys_replicas_and_programs_can_be_stopped(tmp_path):
    (program := tmp_path / "model.py").write_text("def build_model(): ...\n")
    async with granted(tmp_path) as (_, member, _):
        await member.privacy.set_budget("rows", epsilon=8)
        await member.privacy.release_key("rows", M2)
        await member.submit("replicas", "replicate", replicas.Replicate(DATA, 1, M2))
        await member.programs.allow(program)

        for kind in ("key", "replica", "program"):
            await member.permits.stop((await only(member, kind))["id"])

        assert [permit["kind"] for permit in await member.permits.list()] == ["grant", "budget"]
        assert member.programs.allowed() == []
