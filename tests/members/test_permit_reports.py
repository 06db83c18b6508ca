"""Lists, and the notes of stops and opt-outs, say what can really be used."""

import pytest

from node.api import InvalidArgument, Member
from node.app.consent.lifecycle.store import journal_of
from node.base.ml.accounting import DEFAULT_DELTA, cost_of
from node.core.permits import Kind, Name, Permit
from node.edge.rpc import DaemonUnreachable
from node.ledger.contracts import access, privacy, rules
from node.ledger.contracts.access import Operation
from node.testing.cluster import Cluster
from tests.members.test_opt_out import owner
from tests.members.test_permit_commands import DATA, M1, M2, command, granted, only, stop_locally
from tests.tools.approvals import pending_at
from tests.tools.forgery import forging
from tests.tools.sharing import add_rows, fetched, grant, say
from tests.tools.study_cluster import ANALYST, WAIT_S, study_cluster

OPEN = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ALLOW, "Open."))
YEAR_2100_MS = 4_102_444_800_000


def by_code(notes):
    return {note.code: note.fields for note in notes if hasattr(note, "code")}


async def test_a_stopped_budget_blocks_its_study_but_not_a_released_key(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        await member.privacy.set_budget("rows", epsilon=8)
        await member.privacy.set_budget("rows", epsilon=4)
        await member.privacy.release_key("rows", M2)
        journal = journal_of(cluster[M1].folder)
        recipients = journal.read().recipients([M2])
        name = Name.of(Kind.STUDY, bytes(32))
        journal.append(Permit(name, "study", data=(DATA,), recipients=recipients, limit=100, expires_ms=YEAR_2100_MS))
        budget = (await only(member, "budget"))["id"]

        notes = by_code((await member.permits.stop(budget, why="On hold.")).notes)

        assert notes["rows-remain"] == {"org": M2, "data": DATA, "id": id_[:12]}
        assert notes["work-blocked"]["orgs"] == M2
        assert notes["work-blocked"]["own"] == ", and for this member"
        shown = await member.permits.show(budget)
        assert (shown["state"], shown["reason"]) == ("stopped", "On hold.")
        assert [change["event"] for change in shown["history"]] == ["permitted", "lowered", "stopped"]
        study = await only(member, "study")
        assert (study["blocked"], list(by_code(study["notes"]))) == ([M2], ["budget-exhausted"])
        assert "2099-12-31" in await command(cluster, "permit", "list")
        notes = by_code((await member.privacy.withhold_key("rows", M2)).notes)
        assert "rows-remain" not in notes
        assert notes["withheld-grant-remains"]["id"] == id_[:12]
        renewed = await member.privacy.set_budget("rows", epsilon=8)
        assert "undoes the stop" in " ".join(renewed.notes)
        assert by_code(renewed.notes)["work-unblocked"]["orgs"] == M2


async def test_without_the_daemon_a_rule_is_stopped_and_a_budget_only_lowered(tmp_path):
    async with Cluster(1) as cluster:
        async with cluster[M1].connect() as member:
            await add_rows(cluster, DATA, "a,b\n1,2\n", tmp_path)
            await say(cluster, M1, "rules", "deploy", rules.Deploy(OPEN))
            await member.privacy.set_budget("rows", epsilon=8)
        await cluster.kill(M1)

        async with Member(cluster[M1].folder.root) as member:
            rule = (await only(member, "rule"))["id"]
            await member.permits.stop(rule)
            assert (await member.privacy.set_budget("rows", epsilon=2)).code == "pending"
            for looser in ({"epsilon": 3}, {"epsilon": 1, "unit": "a"}, {"epsilon": 2, "delta": 0.01}):
                with pytest.raises(DaemonUnreachable, match="only lower"):
                    await member.privacy.set_budget("rows", **looser)

            assert (await only(member, "budget"))["epsilon"] == 2
            assert (await only(member, "rule"))["state"] == "stopped"
            with pytest.raises(InvalidArgument, match="lepton contract upgrade"):
                await member.permits.confirm(rule)
        restarted = await cluster.restart(M1)
        await cluster.until(lambda: privacy.budget(restarted.up.store.state, DATA).limit == cost_of(2, DEFAULT_DELTA))


async def test_an_offline_opt_out_names_copies_and_grants_and_the_status_recalls_it(tmp_path):
    questions = []
    notices = []
    async with Cluster(2) as cluster:
        await add_rows(cluster, DATA, "id,b\n1,2\n2,3\n", tmp_path)
        id_ = await grant(cluster, DATA, M2, Operation.DOWNLOAD)
        await fetched(cluster[M2], DATA)
        await say(cluster, M1, "rules", "deploy", rules.Deploy(OPEN))

        async with owner(cluster[M1], confirm=questions.append, say=notices.append) as member:
            assert (await member.status())["unregistered_data"] == []
        # The daemon no longer answers commands.
        await member.data.exclude("rows", column="id", ids=[1])
        await member.close()

        for notes in map(by_code, (questions[0].notes, notices)):
            assert notes["copies-expose-excluded"]["orgs"] == M2
            assert notes["rows-remain"]["id"] == id_.hex()[:12]
            assert notes["rule-remains"]["orgs"] == M2
        async with owner(cluster[M1]) as member:
            status = await command(cluster, "status")
            assert "not registered" in status
            assert "arguments" in status
            await member.data.exclude("rows", column="id", ids=[1])
            assert (await member.status())["unregistered_data"] == []


async def test_a_grant_that_waits_for_confirmation_is_not_listed_as_lapsed(tmp_path):
    async with granted(tmp_path) as (cluster, member, id_):
        await say(cluster, M1, "rules", "deploy", rules.Deploy(OPEN))
        assert "rule-remains" not in by_code((await member.requests.revoke(id_, "Done.")).notes)

        with forging(cluster, M2) as forger:
            ask = access.Ask(DATA, "other", Operation.DOWNLOAD, None, "")
            await forger.call(M1, "rules", "upgrade", rules.Upgrade(OPEN, 0))
            await forger.write({})
        await say(cluster, M2, "access", "request", ask)
        await cluster.until(lambda: len(cluster[M1].up.backend.status()["unconfirmed"]) == 2)

        assert "unconfirmed" in await command(cluster, "data", "requests")


async def test_stopping_an_owner_blocks_a_study_for_everyone_and_an_analyst_only_for_itself():
    async with study_cluster(2) as net, net.cluster[M1].connect() as member:
        await net.start()

        for org, blocked in ((ANALYST, [ANALYST]), (M2, sorted([ANALYST, M2]))):
            pin = Name.of(Kind.MEMBER, org).id
            outcome = await member.permits.stop(pin)

            assert by_code(outcome.notes)["work-blocked"]["orgs"] == ", ".join(blocked)
            assert (await only(member, "study"))["blocked"] == blocked
            await member.permits.confirm(pin)


async def test_a_stop_during_a_query_is_not_reported_as_a_fault():
    async with study_cluster(1) as net:
        study = await net.start()
        hold = net.hold(M1, "prepared")
        query = await net.ask()
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        stop_locally(net.cluster, Kind.STUDY, study)
        hold.released.set()

        assert (await net.ended(query))["reason"] == "m1 left: data-permission-ended"


async def test_the_metrics_do_not_count_a_stopped_proposal_as_pending():
    async with study_cluster(1) as net:
        study = await net.propose()
        assert (await pending_at(net.cluster[M1]))["study"] == 1

        stop_locally(net.cluster, Kind.STUDY, study)

        assert (await pending_at(net.cluster[M1]))["study"] == 0


async def test_a_rule_is_blocked_for_a_member_that_it_refuses_by_name(tmp_path):
    async with granted(tmp_path) as (cluster, member, _):
        await say(cluster, M1, "rules", "deploy", rules.Deploy(OPEN))
        for when, blocked in (("requester == 'm3'", [M2]), ("requester == 'm2'", []), ("purpose == 'research'", [])):
            line = rules.Line(when, rules.Outcome.ALLOW, "")
            rule_set = rules.RuleSet("open", ("rows",), (), (line,), rules.Otherwise(rules.Outcome.REFUSE, "No."))

            await say(cluster, M1, "rules", "upgrade", rules.Upgrade(rule_set, 0))

            assert [each["blocked"] for each in await member.permits.list() if each["kind"] == "rule"] == [blocked]


@pytest.mark.tier("release")
async def test_a_rule_that_asks_a_person_is_not_said_to_refuse_everything(tmp_path):
    async with granted(tmp_path) as (cluster, member, _):
        asking = rules.RuleSet("open", ("rows",), (), (), rules.Otherwise(rules.Outcome.ASK, ""))

        await say(cluster, M1, "rules", "deploy", rules.Deploy(asking))

        [rule] = [each for each in await member.permits.list() if each["kind"] == "rule"]
        assert "grant nothing to m2. They refuse its requests, or leave them to a person." in str(rule)
