"""`[approvals] people = 2`, and the rule that nobody but an admin approves their own proposal."""

import json
import re
import shutil
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from node.analytics.spec.descriptive import Histogram
from node.api import DaemonRefused, InvalidArgument, Member
from node.api.study.text import RISKS
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.first_approvals import FirstApprovals
from node.app.folder.users import Users
from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.base.types import ZERO_DIGEST, OrgId
from node.edge.rpc import AWAITS_SECOND
from node.edge.rpc.actor import Actor, acting_as
from node.engine.tasks import TaskStore
from node.engine.tasks.documents import Outcome as ItemOutcome
from node.engine.tasks.documents import write_results
from node.ledger.contracts import access, agreements, privacy, sharing, studies, training
from node.ledger.contracts.rules import Deploy
from node.ledger.contracts.rules.types import Otherwise, Outcome, RuleSet
from node.ledger.contracts.tasks import RangeId
from node.web.notifications.events import current_events
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_jobs import proposed
from tests.members.test_web_studies import confirmed
from tests.tools.approvals import approvals_of
from tests.tools.coded_rows import LOGISTIC, coded_rows, job_of
from tests.tools.sharing import add_rows, say
from tests.tools.study_cluster import DAY_MS, rows_of, study_cluster, write_rows
from tests.tools.tree_jobs import tree_members

TWO = {"approvals": {"people": 2}}
ANA, BEN, EVE = Actor("ana", "dashboard"), Actor("ben", "api"), Actor("eve", "api")
OWNER_LINK = Actor("owner", "dashboard", is_admin=True)


async def by(actor, call):
    with acting_as(actor):
        return await call


def events(member, name):
    lines = (line for path in AuditTrail(member.folder).files() for line in path.read_text().splitlines())
    return [entry for entry in map(json.loads, lines) if entry["event"] == name]


@asynccontextmanager
async def proposed_study(**terms):
    """A study by another member, and a client of its only owner."""
    async with study_cluster(1, settings=TWO) as net, net.cluster["m1"].connect() as m1:
        yield net, m1, (await net.propose(**terms)).hex()


async def test_a_study_needs_two_people_and_the_first_approval_survives_a_restart():
    async with study_cluster(1, settings=TWO) as net:
        study, member = (await net.propose()).hex(), net.cluster["m1"]
        async with member.connect() as m1:
            first = await by(ANA, m1.studies.approve(study, "rows.csv", omit=["score"], comment="Ethics checked"))
            stored = FirstApprovals(member.folder).all()
            with pytest.raises(DaemonRefused, match="you gave the first approval"):
                await by(Actor("ana", "api"), m1.approvals.confirm(study[:8], comment="me again"))
            again = await by(ANA, m1.studies.approve(study, "rows.csv", omit=["score"], comment="me again"))

            assert (first.code, first.accepted, first.transaction, again.code) == (
                AWAITS_SECOND,
                False,
                b"",
                first.code,
            )
            assert (FirstApprovals(member.folder).all(), len(events(member, "approved-first"))) == (stored, 1)
            assert (await m1.studies.get(study))["awaited"] == ["m1"]
            assert not approvals_of(member.folder)
        await net.cluster.kill("m1")
        await net.cluster.restart("m1")
        async with member.connect() as m1:
            (waiting,), (listed,) = await m1.approvals.list(), (await m1.status())["first_approvals"]
            second = await by(BEN, m1.approvals.confirm(waiting["id"], comment="同意" * 500))

            assert (waiting["first"], waiting["comment"]) == ("ana", "Ethics checked")
            assert waiting["terms"] == {"data": "rows.csv", "options": "--omit score"}
            assert listed["subject"] == study
            assert not {"ana", "Ethics checked"} & set(map(str, listed.values()))
            assert second.accepted
            assert (await m1.studies.get(study))["sites"]["m1"]["incomplete"] == ["score"]
            assert FirstApprovals(member.folder).all() == []
        assert (await net.run())["result"]["rows"] == 60
        assert [(e["person"], e["fields"]["first"]) for e in events(member, "approved-second")] == [("ben", "ana")]
        assert [entry["fields"]["comment"] for entry in events(member, "commented")] == ["Ethics checked", "同意" * 500]
        assert not any(b"Ethics checked" in path.read_bytes() for path in member.folder.root.glob("ledger.sqlite*"))


@pytest.mark.tier("release")
async def test_the_dashboard_guides_the_proposer_and_both_approvers(tmp_path):
    async with study_cluster(2, analyst=False, settings=TWO) as net, dashboard(net.cluster) as (m1, login, _):
        await add_rows(net.cluster, "m1/rows", (m1.folder.root / "rows.csv").read_text(), tmp_path)
        study = (await by(Actor("evelyn", "api"), net.propose())).hex()
        roles = {"ana": "approver", "ben": "approver", "evelyn": "approver", "al": "analyst", "vi": "viewer"}
        people = {name: await signed_in(m1, login, name, roles=[role]) for name, role in roles.items()}

        first = await confirmed(people["ana"], "studies.approve", {"study": study, "data_set": "m1/rows"})
        for name, browser in people.items():
            for path in (f"/studies/{study}", "/approvals"):
                page = (await browser.open(path))[2]
                assert ("Approve as the second person" in page) == (name == "ben"), (name, path)
                assert ("evelyn" in page) == (roles[name] == "approver"), (name, path)
        async with Member(m1.folder.root) as member:
            (event,) = await current_events(member, "m1")
        second = await confirmed(people["ben"], "approvals.confirm", {"approval": study})

        warnings = set(re.findall("<(?:li|p)>(?!Your organisation requires)(.*?)</(?:li|p)>", first))
        assert set(RISKS) < warnings <= set(re.findall("<(?:li|p)>(.*?)</(?:li|p)>", second))
        assert (">Approve</button>" in first, ">Publish<" in first) == (True, False)
        assert event.title == "A decision waits for a second approver"


async def test_other_data_or_options_are_not_a_second_approval():
    async with proposed_study() as (net, m1, study):
        await by(ANA, m1.studies.approve(study, "rows.csv", omit=["score"]))
        (earlier,) = await m1.approvals.list()
        other = await by(BEN, m1.studies.approve(study, "rows.csv"))
        with pytest.raises(InvalidArgument, match="no first approval matches"):
            await by(EVE, m1.approvals.confirm(earlier["id"]))
        write_rows(net.cluster["m1"], rows_of("m1")[1:])
        with pytest.raises(DaemonRefused, match="its data has changed"):
            await by(ANA, m1.approvals.confirm(study))
        changed = await by(ANA, m1.studies.approve(study, "rows.csv"))

        assert (other.code, changed.code) == (AWAITS_SECOND, AWAITS_SECOND)
        assert "This replaces the approval by ana" in other.notes[-1]
        assert (await by(BEN, m1.studies.approve(study, "rows.csv"))).accepted


async def test_commands_and_the_link_without_a_name_are_one_person():
    async with proposed_study() as (_, m1, study):
        people = (None, OWNER_LINK, Actor("root", "command"))
        outcomes = [await by(actor, m1.studies.approve(study, "rows.csv")) for actor in people]

        assert {outcome.code for outcome in outcomes} == {AWAITS_SECOND}
        assert (await by(ANA, m1.approvals.confirm(study))).accepted


async def test_a_first_approval_ends_with_its_approver_a_refusal_or_a_lost_vote_log():
    async with proposed_study() as (net, m1, study):
        member, users = net.cluster["m1"], Users(net.cluster["m1"].folder)
        users.add("ana", ["approver"])
        for end in (lambda: users.set_roles("ana", ["analyst"]), lambda: users.remove("ana")):
            await by(ANA, m1.studies.approve(study, "rows.csv"))
            end()
            assert await m1.approvals.list() == []
        assert (await by(BEN, m1.studies.approve(study, "rows.csv"))).code == AWAITS_SECOND
        assert (await by(EVE, m1.studies.refuse(study, "no"))).accepted
        assert FirstApprovals(member.folder).all() == []

        await by(BEN, m1.studies.approve((await net.propose(name="b")).hex(), "rows.csv"))
        await net.cluster.kill("m1")
        member.folder.votes.unlink()
        await net.cluster.restart("m1")
        assert FirstApprovals(member.folder).all() == []


async def test_the_proposer_of_a_job_is_neither_approver_and_the_job_trains_with_the_confirmed_options(tmp_path):
    async with tree_members(tmp_path, 1, settings=TWO) as network:
        network.files["m1"].write_text(coded_rows("999"))
        job = await by(EVE, network.propose(job_of(LOGISTIC)))
        await network.restart("m1")
        m1, raw = network.clients["m1"], training.Approve(bytes.fromhex(job), ZERO_DIGEST, 10)

        with pytest.raises(DaemonRefused, match="looks like a missing-value code"):
            await by(ANA, m1.jobs.approve(job, "rows.csv"))
        first = await by(ANA, m1.jobs.approve(job, "rows.csv", missing=["weight=999"]))
        assert not approvals_of(network.cluster["m1"].folder)
        for call in (
            m1.jobs.approve(job, "rows.csv"),
            m1.approvals.confirm(job),
            m1.submit("training", "approve", raw),
        ):
            with pytest.raises(DaemonRefused, match="you proposed this"):
                await by(EVE, call)
        second = await by(BEN, m1.approvals.confirm(job))

        assert first.code == AWAITS_SECOND
        assert "your data is read with --missing weight=999" in second.notes
        assert (await network.ended(job))["state"] == "done"


async def test_a_jobs_program_runs_only_after_the_second_approval():
    async with proposed_study() as (net, m1, _):
        program = {"kind": "program", "source": "raise SystemError('the program ran')"}
        job = await proposed(net.cluster["m1"], model=program)
        await m1.programs.allow(job)
        learner = net.cluster["m1"].up.backend._approvals._learner

        with patch.object(learner, "call", side_effect=LearnerError("the worker was asked")) as call:
            first = await by(ANA, m1.jobs.approve(job, "rows.csv"))
            assert (first.code, call.call_count) == (AWAITS_SECOND, 0)
            with pytest.raises(DaemonRefused, match="the worker was asked"):
                await by(BEN, m1.approvals.confirm(job))


async def test_with_one_person_only_an_admin_or_the_server_approves_their_own_proposal():
    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as m1:
        study = (await by(EVE, net.propose())).hex()
        with pytest.raises(DaemonRefused, match=r"you proposed this.*ask another approver"):
            await by(EVE, m1.studies.approve(study, "rows.csv"))
        assert (await by(ANA, m1.studies.approve(study, "rows.csv"))).accepted

        query = (await by(EVE, net.ask(Histogram(column="age")))).hex()
        with pytest.raises(DaemonRefused, match="you proposed this"):
            await by(EVE, m1.stats.approve(query))
        for actor in (None, OWNER_LINK, Actor("ada", "api", is_admin=True)):
            own = (await by(actor, net.propose(name=str(actor)))).hex()
            assert (await by(actor, m1.studies.approve(own, "rows.csv"))).accepted


async def test_a_query_and_the_consent_to_be_left_out_need_two_people():
    async with proposed_study() as (net, m1, study):
        await by(ANA, m1.studies.approve(study, "rows.csv", allow_without_me=True))
        assert (await by(BEN, m1.studies.approve(study, "rows.csv"))).accepted
        assert (await m1.studies.get(study))["allow_without"] == []
        await by(BEN, m1.approvals.confirm(study))
        assert (await m1.studies.get(study))["allow_without"] == ["m1"]

        query = await net.ask(Histogram(column="age"))
        assert (await by(ANA, m1.stats.approve(query.hex()))).code == AWAITS_SECOND
        assert (await m1.stats.get(query.hex()))["awaited"] == ["m1"]
        m1._session.__dict__["confirm"] = (questions := []).append
        await by(BEN, m1.approvals.confirm(query.hex()))
        assert "analyst asks: histogram age" in questions[0].notes
        assert (await net.result(query))["result"] is not None


async def test_raw_calls_need_two_people_alone_and_in_a_batch_and_taking_back_needs_one(tmp_path):
    async with proposed_study() as (net, m1, study):
        cluster, other, data = net.cluster, OrgId("analyst"), "m1/rows"
        await add_rows(cluster, data, "a\n1\n", tmp_path)
        operation, until = agreements.Operation.DOWNLOAD, cluster.clock.now().wall_ms + DAY_MS
        terms = agreements.Terms("t", (other, OrgId("m1")), (data,), ("p",), (operation,), until, "")
        request = await say(cluster, other, "access", "request", access.Ask(data, "p", operation, None, ""))
        drafted = await say(cluster, other, "agreements", "draft", terms)
        calls = [
            ("studies", "approve", studies.Approve(bytes.fromhex(study), ZERO_DIGEST, 10)),
            ("access", "grant", access.Grant(request)),
            ("sharing", "authorize", sharing.Authorize(data, other)),
            ("agreements", "sign", agreements.Sign(drafted)),
            ("agreements", "draft", terms),
            ("rules", "deploy", Deploy(RuleSet("open", ("rows",), (), (), Otherwise(Outcome.ALLOW, "")))),
            ("privacy", "release-key", privacy.KeyRelease(data, other)),
            ("privacy", "set-budget", privacy.SetBudget(data, 2_000, "1e-05")),
            ("privacy", "remove-budget", privacy.RemoveBudget(data)),
        ]
        for limit in (2_000, 1_000):
            assert (await m1.submit("privacy", "set-budget", privacy.SetBudget(data, limit, "1e-05"))).accepted

        for contract, method, call in calls:
            alone = await by(ANA, m1.submit(contract, method, call))
            batch = await by(ANA, m1._session.client.submit_many([(contract, method, encode(call))] * 2))
            (waiting,) = await m1.approvals.list()

            assert {(one.code, one.transaction) for one in (alone, *batch)} == {(AWAITS_SECOND, b"")}, method
            assert (await by(BEN, m1.approvals.confirm(waiting["id"]))).accepted, method

        assert (await by(ANA, m1.sharing.unauthorize(data, other))).accepted
        again = await by(BEN, m1.sharing.authorize(data, other, outside_agreement=True))
        assert again.code == AWAITS_SECOND, "an approval counts once"
        await by(EVE, m1._session.client.submit("sharing", "unauthorize", encode(sharing.Unauthorize(data, other))))
        assert await m1.approvals.list() == []


async def test_held_results_are_released_only_if_two_people_saw_the_same():
    async with proposed_study() as (net, m1, _):
        member, notices = net.cluster["m1"], []
        m1._session.__dict__["say"] = notices.append
        store, task = TaskStore(member.folder.tasks), bytes(range(32))
        results = write_results([ItemOutcome(seconds=0, value=1)])
        store.keep_run(RangeId(task, 0), results, is_held=True)

        with acting_as(ANA):
            assert m1.tasks.review(task.hex(), release=True) == []
        store.keep_run(RangeId(task, 1), results, is_held=True)
        with pytest.raises(DaemonRefused, match="has changed"):
            await by(BEN, m1.approvals.confirm(task.hex()))
        assert len(store.waiting()) == 2
        assert notices[0].startswith("Waiting for a second approver")

        shutil.rmtree(store.held_result(RangeId(task, 1)).parent)
        assert (await by(BEN, m1.approvals.confirm(task.hex()))).accepted
        assert store.run_result(RangeId(task, 0)).exists()
