"""The monthly routine: refreshes, owners that follow a data set, and the versions that results name."""

import re
import shutil
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from node.api import DaemonRefused, InvalidArgument
from node.api.remote import Forbidden, RemoteMember
from node.api.statistics.result_pages import verify_result
from node.app.consent.entries.acceptances import accepted_for
from node.app.consent.entries.quotas import merged_quotas
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.users import Users
from node.base.codec import decode
from node.base.errors import ExplainedError
from node.base.messages import has_code
from node.core.permits import Kind, Name, Stop
from node.core.permits.journal import quota_account
from node.edge.rpc import AWAITS_SECOND
from node.ledger.contracts import schemas, studies
from node.ledger.contracts.studies.types import Study
from tests.members.test_opt_out import owner, table
from tests.members.test_web import dashboard
from tests.members.test_web_studies import confirmed, write_genesis
from tests.tools.forgery import forging
from tests.tools.inline_statistics import inline_statistics, statistics_processes  # noqa: F401
from tests.tools.remote_user import command, token_of
from tests.tools.sharing import add_rows
from tests.tools.study_cluster import PLAN, WAIT_S, rows_of, study_cluster

pytestmark = pytest.mark.usefixtures("inline_statistics")

OPEN_SEX = {"kind": "categorical", "levels": ("F",), "open": True}
EXACT = {"disclosure": "exact", "columns": PLAN["columns"] | {"sex": OPEN_SEX}}
LEVELS = ["levels-published:sex"]
APPROVE = {"data_set": "rows", "accept_exact": True, "accept": LEVELS}
FOLLOW = APPROVE | {"follow": True}
DATE = r"\d{4}-\d\d-\d\d"


async def add_extract(net, org, tmp_path, extra=0, sex="F", age=50):
    """Register the member's usual rows, and `extra` more."""
    await add_rows(net.cluster, f"{org}/rows", table(org, [*rows_of(org), *[(age, 0.5, sex, 1)] * extra]), tmp_path)


async def settled(net):
    await net.cluster.until_height(max(member.height for member in net.cluster.running), WAIT_S)


async def start_following(net, m1, tmp_path, **terms):
    await add_extract(net, "m1", tmp_path)
    study = (await net.propose(EXACT, **terms)).hex()
    await m1.studies.approve(study, **FOLLOW)
    await settled(net)
    return study


async def refreshed(net, analyst):
    """Refresh the study, and return its newest version once every member has that."""
    study = await analyst.studies.get((await analyst.studies.refresh()).id)
    await settled(net)
    return study


async def deferred_because(net, m1, id_):
    """Wait until m1's daemon has left a refresh to its people, and return what it tells them."""
    await net.cluster.until(lambda: net.read("m1", "study", study=id_)["deferred"] == ["m1"], WAIT_S)
    study = await m1.studies.get(id_)
    assert (study["state"], study["following"]) == ("proposed", False)
    return "\n".join(study["notes"])


async def follow_states(member):
    return [permit["state"] for permit in await member.permits.list(all=True) if permit["kind"] == "follow"]


@pytest.mark.usefixtures("statistics_processes")
async def test_a_refresh_moves_all_sites_at_once_and_asks_only_owners_that_do_not_follow(tmp_path):
    questions = []
    async with (
        study_cluster(2) as net,
        owner(net.cluster["m1"], confirm=questions.append) as m1,
        owner(net.cluster["m2"], confirm=questions.append) as m2,
        owner(net.cluster["analyst"]) as analyst,
    ):
        write_genesis(net.cluster)
        genesis = shutil.copy(net.cluster["m1"].folder.genesis, net.cluster["analyst"].folder.genesis)
        await add_extract(net, "m2", tmp_path)
        first = await start_following(net, m1, tmp_path)
        assert "reveals the rows that changed" in str(questions[-1])
        await m2.studies.approve(first, **APPROVE)
        await settled(net)
        unchanged = await analyst.studies.refresh()
        assert (unchanged.id, "nothing was proposed" in unchanged.notes[0]) == (first, True)
        await add_extract(net, "m1", tmp_path, 1)
        await add_extract(net, "m2", tmp_path, 10)

        waiting = await analyst.studies.refresh()

        assert re.search(f"needs an approver at m2\\. .* study approve {waiting.id[:8]}", waiting.notes[0])
        assert (await analyst.studies.refresh()).id == waiting.id
        assert (await analyst.stats.count()).json["rows"] == 130
        assert [[study["id"] for study in (await one.studies.waiting())[0]] for one in (m1, m2)] == [[], [waiting.id]]

        await m2.studies.approve(waiting.id)
        await settled(net)

        assert "from version 1 to version 2 of m2/rows" in str(questions[-1])
        assert "terms are unchanged" in questions[-1].words
        review = questions[-1].review
        assert [label for label, _ in review.summary] == ["Purpose", "Data", "Who sees it"]
        assert "from version 1 to version 2 of m2/rows" in str(review.warnings)
        assert "without asking" not in str((questions[-1].notes, review.summary, review.warnings))
        result = await analyst.stats.count()
        versions = f"m1: version 2 of {DATE}; m2: version 2 of {DATE}"
        assert (result.json["rows"], result.json["data_versions"]["m2"]["version"]) == (141, 2)
        assert re.search(f"Data: {versions}", result.text())

        await add_extract(net, "m1", tmp_path, 2)
        result.save(tmp_path / "count.html")
        assert re.search(versions, (tmp_path / "count.html").read_text())
        assert verify_result(tmp_path / "count.html", genesis=genesis).study == waiting.id

        # m1 has approved version 3 when it adds version 4, so the waiting refresh is replaced.
        stale = await refreshed(net, analyst)
        await add_extract(net, "m1", tmp_path, 3)
        newest = await refreshed(net, analyst)
        assert (newest["amends"], newest["sites"]["m1"]["version"]) == (stale["id"], 4)
        with pytest.raises(DaemonRefused, match=f"has replaced this one.*{newest['id'][:8]}"):
            await m2.studies.approve(stale["id"])
        await m2.studies.approve(newest["id"])
        await settled(net)
        assert (await analyst.stats.count(study=first)).json["rows"] == 143
        assert (await follow_states(m1), await follow_states(m2)) == (["active"], [])
        entries = (await m1.audit.trail())["entries"]
        events = [entry["event"] for entry in entries]
        assert [events.count(f"study-{one}") for one in ("followed", "approved", "approved-by-following")] == [1, 1, 3]
        *_, answered = (entry for entry in entries if entry["event"] == "query-answered")
        assert "following, allowed by" in str(answered["approved_by"])


async def test_a_follower_leaves_misfits_new_levels_and_opt_outs_to_its_people(tmp_path):
    questions = []
    async with (
        study_cluster(1) as net,
        owner(net.cluster["m1"], confirm=questions.append) as m1,
        owner(net.cluster["analyst"]) as analyst,
    ):
        await start_following(net, m1, tmp_path)

        await add_extract(net, "m1", tmp_path, 1, age="secret")
        study = await refreshed(net, analyst)
        assert "age" in await deferred_because(net, m1, study["id"])
        assert "secret" not in str(await analyst.studies.get(study["id"]))
        await add_extract(net, "m1", tmp_path, 1)
        await net.cluster.until(lambda: net.read("analyst", "study", study=study["id"])["state"] == "active", WAIT_S)

        await add_extract(net, "m1", tmp_path, 10, sex="X")
        study = await refreshed(net, analyst)
        assert "new levels of sex" in await deferred_because(net, m1, study["id"])
        assert study["plan"]["columns"]["sex"]["levels"] == ["F", "M"]
        with pytest.raises(DaemonRefused, match="adds 'X' to the plan"):
            await m1.studies.approve(study["id"])
        await m1.studies.approve(study["id"], accept=LEVELS)
        assert ("new levels of sex", "X") in questions[-1].rows
        await add_extract(net, "m1", tmp_path, 11, sex="X")
        study = await refreshed(net, analyst)
        assert (study["state"], study["plan"]["columns"]["sex"]["levels"]) == ("active", ["F", "M", "X"])
        assert (await analyst.stats.count()).json["rows"] == 71

        await m1.data.exclude("rows", column="id", ids=[3])
        await settled(net)
        study = await refreshed(net, analyst)
        assert "an opt-out has paused the study" in await deferred_because(net, m1, study["id"])
        assert (await m1.studies.get(study["amends"]))["paused"]
        await m1.studies.approve(study["id"])
        assert "can expose the excluded persons" in str(questions[-1])
        await settled(net)
        assert (await analyst.stats.count()).json["rows"] == 69


async def test_repeated_refreshes_give_no_further_queries_on_the_same_version(tmp_path):
    async with study_cluster(1) as net, owner(net.cluster["m1"]) as m1:

        async def refresh_unchecked():
            id_ = await net.submit("analyst", studies.CONTRACT, "refresh", studies.Refresh(net.id))
            net.plans[id_], net.id = net.plans[net.id], id_

        async def until_active():
            await net.cluster.until(lambda: net.read("analyst", "study", study=net.id.hex())["state"] == "active")
            await settled(net)

        await start_following(net, m1, tmp_path, quota=2)
        await net.run()
        await refresh_unchecked()
        await until_active()
        await net.run()

        assert "by this member's own count" in (await net.ended(await net.ask()))["reason"]
        await refresh_unchecked()
        assert "has used the study's quota" in await deferred_because(net, m1, net.id.hex())

        await add_extract(net, "m1", tmp_path, 1)
        await until_active()
        assert (await net.run())["result"]["rows"] == 61


async def test_refreshes_that_a_forged_ledger_shows_again_share_one_quota(tmp_path):
    async with study_cluster(1) as net, owner(net.cluster["m1"]) as m1:

        async def until_active(id_):
            await net.cluster.until(lambda: net.read("analyst", "study", study=id_.hex())["state"] == "active", WAIT_S)
            await settled(net)

        first = bytes.fromhex(await start_following(net, m1, tmp_path, quota=1))
        with forging(net.cluster, "analyst") as forger:
            start, pending = forger.entries("studies"), {}
            for _ in range(3):
                id_, state = forger.run("analyst", "studies", "refresh", studies.Refresh(first))
                pending[id_] = forger.entries("studies", state=state)
                net.plans[id_] = net.plans[first]
                await forger.reset(pending[id_], "studies")
                await until_active(id_)
                await forger.reset(start, "studies")
            await add_extract(net, "m1", tmp_path, 1)
            await settled(net)
            answered, refused, _ = pending
            await forger.reset(pending[answered], "studies")
            await until_active(answered)
            assert (await net.ended(await net.ask(study=answered)))["state"] == "done"

            await forger.reset(pending[refused], "studies")

            assert "has used the study's quota" in await deferred_because(net, m1, refused.hex())
            await m1.studies.approve(refused.hex())
            await until_active(refused)
            assert (await net.ended(await net.ask(study=refused)))["state"] == "done"


async def test_separate_quotas_of_the_previous_release_are_merged_with_their_spending(tmp_path):
    async with study_cluster(1) as net:
        async with owner(net.cluster["m1"]) as m1, owner(net.cluster["analyst"]) as analyst:
            await start_following(net, m1, tmp_path, quota=3)
            await add_extract(net, "m1", tmp_path, 1)
            await settled(net)
            id_ = bytes.fromhex((await refreshed(net, analyst))["id"])
        net.plans[id_], net.id = net.plans[net.id], id_
        await net.cluster.kill("m1")
        journal = journal_of(net.cluster["m1"].folder)
        active = replace(journal.read().last(Name.of(Kind.STUDY, id_)), quota_of="")
        stopped = replace(active, name=Name.of(Kind.STUDY, bytes(32)))
        for permit in (active, stopped):
            journal.append(permit, *journal.read().raised_to(permit.name, quota_account(permit), 1))
        journal.append(Stop(stopped.name))

        await net.cluster.restart("m1")
        assert (await net.run())["result"]["rows"] == 61

        assert "by this member's own count" in (await net.ended(await net.ask()))["reason"]
        assert journal.read().permit(stopped.name) is None
        assert list(merged_quotas(journal.read())) == []


async def test_a_forged_refresh_with_other_terms_is_not_followed(tmp_path):
    async with study_cluster(1) as net, owner(net.cluster["m1"]) as m1:
        first = bytes.fromhex(await start_following(net, m1, tmp_path))
        await add_extract(net, "m1", tmp_path, 1)
        key = f"studies/study/{first.hex()}"
        with forging(net.cluster, "analyst") as forger:
            terms = decode(Study, forger.state.get(key.encode())).terms
            for change in ({"analysts": ("analyst", "m1")}, {"expires_ms": terms.expires_ms + 1}, {"quota": 100}):
                await forger.change(key, Study, terms=replace(terms, **change))
                id_ = (await net.submit("analyst", studies.CONTRACT, "refresh", studies.Refresh(first))).hex()

                assert "terms are not those that you approved" in await deferred_because(net, m1, id_)
                assert not (await m1.studies.get(id_))["changes_only_data"]
                assert id_ not in [permit["id"] for permit in await m1.permits.list(all=True)]


async def test_following_needs_an_exact_study_and_ends_with_a_stop_or_other_terms(tmp_path):
    async with study_cluster(1) as net, owner(net.cluster["m1"]) as m1, owner(net.cluster["analyst"]) as analyst:
        first = await start_following(net, m1, tmp_path)
        guarded = (await net.propose(amends=bytes.fromhex(first))).hex()
        with pytest.raises(DaemonRefused, match="only to exact studies"):
            await m1.studies.approve(guarded, follow=True)
        with pytest.raises(InvalidArgument, match=f"while version {guarded[:8]} waits for m1"):
            await analyst.studies.refresh(first)
        await add_extract(net, "m1", tmp_path, 1)
        renewal = (await net.propose(EXACT, amends=bytes.fromhex(guarded))).hex()
        with pytest.raises(DaemonRefused, match="needs a registered data set"):
            await m1.studies.approve(renewal, net.cluster["m1"].folder.root / "rows.csv", follow=True)

        notes = "\n".join((await m1.studies.approve(renewal)).notes)

        assert "uses version 1 of m1/rows, although version 2 is newer" in notes
        assert "stops following" in notes
        await settled(net)
        study = await refreshed(net, analyst)
        assert (study["deferred"], await follow_states(m1)) == (["m1"], ["ended"])

        await m1.studies.approve(study["id"], follow=True)
        (permit,) = (permit for permit in await m1.permits.list() if permit["kind"] == "follow")
        await m1.permits.stop(permit["id"])
        await add_extract(net, "m1", tmp_path, 2)

        assert (await refreshed(net, analyst))["deferred"] == ["m1"]
        assert (await analyst.stats.count()).json["rows"] == 61


@pytest.mark.tier("release")
async def test_refusing_a_followed_refresh_keeps_the_study_and_leaves_the_next_one_to_a_person(tmp_path):
    async with (
        study_cluster(2) as net,
        owner(net.cluster["m1"]) as m1,
        owner(net.cluster["m2"]) as m2,
        owner(net.cluster["analyst"]) as analyst,
    ):
        await add_extract(net, "m2", tmp_path)
        first = await start_following(net, m1, tmp_path)
        await m2.studies.approve(first, **APPROVE)
        await settled(net)
        await add_extract(net, "m1", tmp_path, 7)
        wrong = await refreshed(net, analyst)
        assert list(wrong["sites"]) == ["m1"]

        await m1.studies.refuse(wrong["id"], "wrong extract")
        await settled(net)

        assert (await analyst.stats.count()).json["rows"] == 130
        again = await refreshed(net, analyst)
        assert (again["sites"], sorted(again["deferred"])) == ({}, ["m1", "m2"])
        assert "was stopped" in "".join((await m1.studies.get(again["id"]))["notes"])

        # An owner that stays on its version has decided, so the command has nothing more to propose.
        await m1.studies.approve(again["id"], data_set="rows@1", accept_exact=True)
        await m2.studies.approve(again["id"])
        await settled(net)
        assert (await refreshed(net, analyst))["id"] == again["id"]

        (file := tmp_path / "other.csv").write_text(table("m1", rows_of("m1")[1:]))
        await m1.data.add(file, "rows", label="Rows", purpose="insurance pricing")
        await settled(net)
        other = await refreshed(net, analyst)
        assert "another purpose: insurance pricing" in "".join((await m1.studies.get(other["id"]))["notes"])


@pytest.mark.tier("release")
async def test_an_owner_is_told_what_a_new_extract_or_a_budget_would_lose(tmp_path):
    said, questions = [], []
    async with study_cluster(1) as net, owner(net.cluster["m1"], confirm=questions.append, say=said.append) as m1:
        study = await start_following(net, m1, tmp_path)
        column = schemas.SchemaColumn("age", "integer", "", None, None, (), "", True, True)
        await net.submit("m1", schemas.NAME, "register", schemas.Register("codebook", "", (column,)))
        file = tmp_path / "ages.csv"
        for age, schema in ((50, "m1/codebook"), (60, None)):
            file.write_text(f"age\n{age}\n")
            await m1.data.add(file, "ages", label="Ages", purpose="tests", schema=schema)
        file.write_text("age\nold\n")
        with pytest.raises(ExplainedError, match=r"(?s)don't match m1/codebook/1.*--accept schema-dropped"):
            await m1.data.add(file, "ages", label="Ages", purpose="tests")
        await m1.data.add(file, "ages", label="Ages", purpose="tests", accept=["schema-dropped"])

        await m1.privacy.set_budget("rows", epsilon=4)

        assert [note.fields["schema"] for note in said if has_code(note, "schema-kept")] == ["m1/codebook/1"]
        assert (await m1.data.show("ages"))["versions"] == [1, 2, 3]
        assert study[:8] in dict(questions[-1].rows)["stops"]


async def test_two_approvers_allow_following_and_a_remote_analyst_refreshes(tmp_path):
    async with study_cluster(1, analyst=False, settings={"approvals": {"people": 2}}) as net:
        await add_extract(net, "m1", tmp_path)
        study = (await net.propose(EXACT)).hex()
        async with dashboard(net.cluster) as (m1, login, browser), AsyncExitStack() as stack:
            token = token_of(m1, "ana", "analyst")
            bea, cem = [
                await stack.enter_async_context(RemoteMember(login.address, token=token_of(m1, name, "approver")))
                for name in ("bea", "cem")
            ]
            ana = await stack.enter_async_context(RemoteMember(login.address, token=token))
            assert (await bea.studies.approve(study, **APPROVE)).code == AWAITS_SECOND
            assert (await cem.studies.approve(study, **FOLLOW)).code == AWAITS_SECOND
            assert await follow_states(cem) == []
            (first,) = await bea.approvals.list()
            assert "--follow" in first["terms"]["options"]
            await bea.approvals.confirm(first["id"], accept=["study-is-exact", *LEVELS])
            assert await follow_states(cem) == ["active"]
            await add_extract(net, "m1", tmp_path, 1)
            assert re.search(f"version 1 of {DATE} · version 2 is newer", (await browser.open(f"/studies/{study}"))[2])
            with pytest.raises(Forbidden):
                await ana.studies.refresh(study)
            Users(m1.folder).assign("ana", "study", study)

            output = await command("--remote", login.address, "study", "refresh", LEPTON_TOKEN=token)

            assert re.search(f"version 2 of {DATE}", output)
            assert (await ana.stats.count()).json["rows"] == 61
            await add_extract(net, "m1", tmp_path, 10, sex="X")
            output = await command("--remote", login.address, "study", "refresh", fails=True, LEPTON_TOKEN=token)
            assert "it waits for: m1" in output
            waiting = await ana.studies.get()
            assert "new levels" not in str(waiting)
            page = (await browser.open(f"/studies/{waiting['id']}"))[2]
            assert ("new levels of sex" in page, "latest version of your data" in page) == (True, True)
            assert "to version 3" in await confirmed(
                browser, "studies.approve", {"study": waiting["id"], "accept[]": LEVELS[0]}
            )


async def test_a_followed_refresh_goes_on_only_with_what_a_person_has_accepted(tmp_path):
    plan = {"disclosure": "exact", "columns": {"code": {"kind": "numeric", "identifier": True}}, "cohorts": {"all": {}}}
    finding = "ids-spelled-differently:code"

    async def add_codes(*codes):
        await add_rows(net.cluster, "m1/rows", "\n".join(["code", *(f"p{at}" for at in range(20)), *codes]), tmp_path)

    async with study_cluster(1, analyst=False) as net, net.cluster["m1"].connect() as m1:
        await add_codes()
        await m1.studies.approve((await net.propose(plan)).hex(), **FOLLOW | {"accept": []})
        await add_codes("P1")

        waiting = (await refreshed(net, m1))["id"]
        assert f"--accept {finding}" in await deferred_because(net, m1, waiting)
        await m1.studies.approve(waiting, accept=[finding])

        for codes in (["P1", "P2"], ["P1", "P2", "P3"]):
            await add_codes(*codes)
            study = await refreshed(net, m1)
            assert (study["state"], study["sites"]["m1"]["rows"]) == ("active", 20 + len(codes))
        permit = Name.of(Kind.STUDY, bytes.fromhex(study["id"]))
        assert accepted_for(journal_of(net.cluster["m1"].folder).read(), permit) == [finding, "study-is-exact"]
