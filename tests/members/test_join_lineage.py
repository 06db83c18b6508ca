"""The schemas, purposes and uses of joined data sets, and rebuilding those that are out of date."""

import asyncio
import html
import json
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from node.api import FindingError, InvalidArgument, Member
from node.app.consent.datasets.outdated import Derivations
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.store import journal_of
from node.app.migrations.lineage import imported_lineage
from node.base.errors import ExplainedError
from node.base.messages import has_code
from node.cli.main import lepton
from node.core.permits.lineage import Lineage
from node.ledger.contracts import schemas
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_joins import ON, PERSONS, VISITS, ids_in
from tests.members.test_monthly import EXACT, deferred_because
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.members.test_web_studies import confirmed
from tests.tools.catalog import declared
from tests.tools.linkage_members import BANK, id_of, linkers, table
from tests.tools.sharing import add_rows, fetched, grant, held_vault, say
from tests.tools.study_cluster import WAIT_S, study_cluster

LABS = "id,level\n" + "".join(f"{at},1\n" for at in range(9))
FIRST_PERSON = "001,1.5,0\n"
UNKNOWN_PERSON = "099,1.5,0\n"


@pytest.fixture
def add(tmp_path):
    async def add_version(member, name, rows, purpose="tests", **options):
        (tmp_path / "rows.csv").write_text(rows)
        await member.data.add(tmp_path / "rows.csv", name, label=name, purpose=purpose, **options)

    return add_version


async def printed_by(member, command):
    result = await asyncio.to_thread(
        CliRunner().invoke, lepton, command.split(), env={"LEPTON_DIR": str(member.folder.root)}
    )
    assert result.exit_code == 0, result.output
    return result.output


def named(notes, code, field):
    return [note.fields[field] for note in notes if has_code(note, code)]


@pytest.mark.tier("release")
async def test_rebuild_updates_chains_in_order_and_only_when_asked(add):
    notes = []
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        for name, rows in (("persons", PERSONS), ("visits", VISITS), ("labs", LABS)):
            await add(member, name, rows)
        await member.data.join("persons", "visits", on=ON, name="cohort", last="score", label="Last visits")
        await member.data.join("cohort", "labs", on="id", name="analysed")
        await member.data.exclude("persons", column="id", ids=[2])
        assert await member.data.rebuild() == {}

        await add(member, "visits", VISITS + FIRST_PERSON)
        await member.data.exclude("persons", column="id", ids=[3])

        assert named(notes, "rebuild-needed", "names") == ["cohort, analysed"]
        assert ids_in(m1, "analysed") == {4, 5, 6, 7, 8}
        rebuilt = await member.data.rebuild(["analysed"])
        assert [(name, result.rows) for name, result in rebuilt.items()] == [("cohort", 18), ("analysed", 6)]
        assert (await member.data.show("cohort"))["label"] == "Last visits"

        # A rebuild that finds the same rows adds nothing, and still counts after a further opt-out.
        await member.data.exclude("persons", column="id", ids=[4])
        await add(member, "visits", VISITS + FIRST_PERSON + UNKNOWN_PERSON)
        assert [result.is_changed for result in (await member.data.rebuild()).values()] == [False, False]
        await member.data.exclude("persons", column="id", ids=[5])
        assert await member.data.rebuild() == {}

        # A join can return to the rows of an earlier version.
        for rows, ids in (("id,level\n6,1\n", {6}), ("id,level\n7,1\n", {7}), ("id,level\n6,1\n99,1\n", {6})):
            await add(member, "labs", rows)
            assert list(await member.data.rebuild()) == ["analysed"]
            assert ids_in(m1, "analysed") == ids
        with pytest.raises(InvalidArgument, match="m1/labs is not a join"):
            await member.data.rebuild(["labs"])
        with pytest.raises(InvalidArgument, match="lepton data rebuild"):
            await member.data.refresh("cohort")

        # As imported from release 0.6.0.
        journal = journal_of(m1.folder)
        step = journal.read().lineage.derivation("m1/cohort", held_vault(m1).records.version("cohort").root)
        journal.append(replace(step, parameters=b""))
        await add(member, "visits", VISITS + UNKNOWN_PERSON)
        with pytest.raises(InvalidArgument, match="lepton data join persons visits --on COLUMN --name cohort"):
            await member.data.rebuild()
        await member.data.join("persons", "visits", on=ON, name="cohort", last="score")
        assert list(await member.data.rebuild()) == ["analysed"]


async def test_opt_out_by_an_id_that_looks_like_a_date_reaches_or_stops_each_join(add):
    notes = []
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        await add(member, "cases", "id,case\n" + "".join(f"{at},{at:02}/01/2020\n" for at in range(1, 21)))
        await add(member, "persons", PERSONS)
        await add(member, "labs", LABS)
        await member.data.join("persons", "cases", on="id", name="kept")
        # None of these rows shows that the day comes first, so the join converts the column, as 0.6.0 always did.
        await member.data.join("labs", "cases", on="id", name="converted")

        await member.data.exclude("cases", column="case", ids=["03/01/2020"], also=["persons", "labs"])

        assert ids_in(m1, "kept") == set(range(1, 21)) - {3}
        assert any(note.startswith("converted has converted the ids") for note in notes)
        with pytest.raises(ExplainedError, match="excluded"):
            ids_in(m1, "converted")
        assert list(await member.data.rebuild()) == ["converted"]
        assert ids_in(m1, "converted") == {1, 2, 4, 5, 6, 7, 8}


@pytest.mark.tier("release")
async def test_join_combines_the_schemas_of_its_sources(add):
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"]) as member:
        id_, age = declared("id", "integer"), declared("age", "integer")
        persons = (id_, replace(age, unit="years"), declared("sex", "text", levels=("F", "M")))
        await say(cluster, "m1", "schemas", "register", schemas.Register("persons", "", persons))
        await say(cluster, "m1", "schemas", "register", schemas.Register("kin", "", (id_, replace(age, unit="days"))))
        await add(member, "persons", PERSONS, schema="m1/persons")
        await add(member, "kin", "id,age\n1,300\n2,400\n", schema="m1/kin")
        await add(member, "labs", LABS)

        await member.data.join("persons", "kin", on="id", name="families")
        await member.data.join("labs", "families", on="id", name="tested")
        await add(member, "labs", LABS + "1,2\n")
        await member.data.rebuild()

        (entry,) = (await member.data.catalog("m1/tested"))["data_sets"]
        assert (entry["version"], entry["schema"]) == (2, "m1/tested.derived/1")
        declarations = {column["name"]: column["unit"] or column["levels"] for column in entry["columns"]}
        assert declarations == {"id": [], "level": [], "age": "years", "sex": ["F", "M"], "age_kin": "days"}
        assert (await member.data.check("tested", entry["schema"])).fit.misfits == 0

        strict = (replace(id_, nullable=False), replace(age, nullable=False))
        await say(cluster, "m1", "schemas", "register", schemas.Register("strict", "", strict))
        await add(member, "all", "id,age\n1,30\n2,40\n", schema="m1/strict")
        await add(member, "few", "id,age\n1,3\n", schema="m1/strict")
        for how, expected in (("inner", []), ("left", ["age_few"])):
            await member.data.join("all", "few", on="id", name=how, how=how)
            schema = schemas.schema(view(cluster["m1"].up.store.state, schemas.NAME), f"m1/{how}.derived/1")
            assert [column.name for column in schema.columns if column.nullable] == expected
            assert (await member.data.check(how, schema.reference)).fit.misfits == 0


@pytest.mark.tier("release")
async def test_matched_data_set_keeps_the_schema_of_the_columns_that_it_has(add, tmp_path):
    async with linkers(tmp_path, others=()) as net, owner(net.cluster[BANK]) as bank:
        columns = (declared("nid", "text"), replace(declared(BANK, "integer"), unit="EUR"))
        await say(net.cluster, BANK, "schemas", "register", schemas.Register("customers", "", columns))
        await add(bank, "customers", table(BANK) + f"{id_of(99)},99\n", schema="bank/customers")

        await net.until(await net.start(), "done")

        (entry,) = (await bank.data.catalog("bank/matched"))["data_sets"]
        schema = await bank.schemas.get(entry["schema"])
        assert {column.name: column.unit for column in schema.columns} == {"linkage_key": "", BANK: "EUR"}


@pytest.mark.tier("release")
async def test_imported_join_knows_its_sources_purposes_and_is_not_outdated_by_opt_outs(add):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add(member, "persons", PERSONS, "billing")
        await add(member, "labs", LABS, "care")
        await member.data.join("persons", "labs", on="id", name="cohort")
        await member.data.exclude("labs", column="id", ids=[2])
        await member.data.remove("labs", version=1, accept=["removal-keeps-derived"])
        journal = journal_of(m1.folder).read()
        released = [
            {"data": each.data, "root": each.root.hex(), "grant": None, "columns": list(each.names.items())}
            for each in journal.lineage.ancestors("m1/cohort")
        ]
        (m1.folder.vault / "derivations" / "cohort.json").write_text(json.dumps(released))

        lineage = Lineage()
        for entry in imported_lineage(m1.folder, Shown("m1", m1.up.store.state, journal)):
            lineage.apply(entry)

        derivations = Derivations(m1.folder, "m1", lineage)
        assert [source.purpose for source in derivations.step("m1/cohort").sources] == ["billing", "care"]
        assert derivations.outdated() == []
        await add(member, "labs", LABS + "10,1\n", "care")
        assert derivations.outdated() == ["m1/cohort"]


@pytest.mark.tier("release")
async def test_study_on_a_join_is_reviewed_audited_and_refreshed_by_its_sources(add):
    notes, questions = [], []
    async with (
        study_cluster(2, analyst=False) as net,
        owner(net.cluster["m1"], say=notes.append, confirm=questions.append) as member,
    ):
        await add(member, "persons", PERSONS, "billing")
        await add(member, "visits", VISITS, "care")
        await member.data.join("persons", "visits", on=ON, name="cohort", purpose="tests")
        await member.data.remove("visits", accept=["removal-keeps-derived"])
        study = (await net.propose(EXACT, owners=("m1",))).hex()
        await member.studies.approve(
            study, data_set="cohort", accept_exact=True, follow=True, accept=["levels-published", "purpose-differs"]
        )

        assert named(questions[-1].review.warnings, "purpose-differs", "registered") == ["billing", "care"]
        await member.stats.count()
        (summary,) = (await member.audit.trail(data="visits"))["summary"]
        assert (summary["data"], summary["queries"]) == ("m1/cohort", 1)
        (cohort,) = (await member.data.lineage("visits"))["descendants"]
        assert [(use["kind"], use["id"]) for use in cohort["uses"]] == [("study", study)]

        await add(member, "visits", VISITS + FIRST_PERSON, "care")
        await member.data.rebuild()
        await add(member, "visits", VISITS + FIRST_PERSON + UNKNOWN_PERSON, "care")
        notes.clear()
        refresh = (await member.studies.refresh(accept=["join-outdated"])).id

        assert named(notes, "join-outdated", "name") == ["cohort"]
        assert "lepton data rebuild cohort" in await deferred_because(net, member, refresh)
        assert not (await member.data.rebuild())["cohort"].is_changed
        await net.cluster.until(lambda: net.read("m1", "study", study=refresh)["state"] == "active", WAIT_S)

        await add(member, "visits", VISITS, "teaching")
        await member.data.rebuild()
        reason = await deferred_because(net, member, (await member.studies.refresh()).id)
        assert "m1/visits is registered for another purpose: teaching" in reason

        async with owner(net.cluster["m2"]) as other:
            asked = await other.requests.ask("m1/cohort", purpose="billing", operation="train")
        await net.cluster.until_height(asked.height)
        with pytest.raises(FindingError) as stop:
            await member.requests.grant(asked.id)
        assert named(stop.value.message.findings, "purpose-differs", "registered") == ["tests", "teaching"]


@pytest.mark.tier("release")
async def test_command_and_dashboard_draw_a_join_of_fetched_data(add, tmp_path, monkeypatch):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, login, admin):
        share_held_keys(monkeypatch, m1)
        await add_rows(cluster, "m2/visits", VISITS, tmp_path)
        await grant(cluster, "m2/visits", "m1", Operation.TRAIN)
        await fetched(m1, "m2/visits")
        async with Member(m1.folder.root, say=lambda note: None) as member:
            await add(member, "persons", PERSONS, EVIL)
            await member.data.join("persons", "m2/visits", on=ON, name="unlisted")
            await add(member, "persons", PERSONS + "21,50,F\n", EVIL)
        auditor = await signed_in(m1, login, "aud", roles=["auditor"])
        analyst = await signed_in(m1, login, "ana", roles=["analyst"])

        printed = await printed_by(m1, "data show unlisted")
        page = (await auditor.open("/data/lineage?data=unlisted"))[2]

        assert "└── m2/visits, version 1 (fetched)" in printed
        assert "data rebuild" in printed
        assert "nothing was downloaded" in await printed_by(m1, "data fetch m2/visits --yes")
        assert all(text in page for text in ("m2/visits", "out of date", html.escape(EVIL)))
        assert EVIL not in page
        assert "m1/unlisted" in (await auditor.open("/data/lineage?data=m2/visits"))[2]
        assert "unlisted" in (await auditor.open("/data"))[2]
        assert "unlisted" not in (await analyst.open("/data"))[2]
        assert (await analyst.open("/data/lineage?data=unlisted"))[0] == 403
        assert "is not in your vault" in (await auditor.open("/data/lineage?data=../x"))[2]

        assert "lepton data rebuild unlisted" in await printed_by(m1, "status")
        assert "The derived data set unlisted is out of date" in (await admin.open("/"))[2]
        assert "unlisted" not in (await analyst.open("/"))[2]

        await confirmed(admin, "data.rebuild", {"names": "m1/unlisted"})
        assert 21 in ids_in(m1, "unlisted")
        assert "No join needs a rebuild" in await printed_by(m1, "data rebuild")


@pytest.mark.tier("release")
async def test_removed_source_leads_to_its_joins_and_reused_names_warn_of_grants(add):
    notes = []
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        await add(member, "persons", PERSONS)
        await add(member, "visits", VISITS)
        await member.data.join("persons", "visits", on=ON, name="cohort")
        for name in ("visits", "cohort"):
            await member.sharing.authorize(name, "m2", accept=["purpose-differs"])
        await member.data.remove("visits", accept=["removal-keeps-derived"])

        for command in (member.data.show, member.data.remove):
            with pytest.raises(ExplainedError, match="its rows are still in cohort"):
                await command("visits")
        assert (await member.data.remove("visits", with_derived=True)).name == "cohort"
        assert held_vault(m1).records.names() == ["persons"]

        notes.clear()
        await add(member, "visits", VISITS)
        await member.data.join("persons", "visits", on=ON, name="cohort")
        assert named(notes, "rows-remain", "data") == ["m1/visits", "m1/cohort"]


@pytest.mark.tier("release")
async def test_revert_adds_an_earlier_extract_again(add):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add(member, "labs", LABS)
        await add(member, "labs", "id,level\n1,1\n")
        with pytest.raises(ExplainedError, match=r"same data as version 1.*revert"):
            await add(member, "labs", LABS)

        await add(member, "labs", LABS, revert=True)

        first, _, latest = held_vault(m1).records.versions("labs")
        assert latest.fingerprint == first.fingerprint
        for revert in (False, True):
            with pytest.raises(ExplainedError, match=r"version 3 of labs: nothing was added$"):
                await add(member, "labs", LABS, revert=revert)
        with pytest.raises(InvalidArgument, match="no stored query"):
            await member.data.refresh("labs")


async def test_following_continues_after_a_replacement_and_a_stop_ends_the_pending_refresh(add):
    notes = []
    async with study_cluster(1, analyst=False) as net, owner(net.cluster["m1"], say=notes.append) as member:
        await add(member, "persons", PERSONS)
        await add(member, "visits", VISITS)
        await member.data.join("persons", "visits", on=ON, name="cohort")
        study = (await net.propose(EXACT)).hex()
        await member.studies.approve(
            study, data_set="cohort", accept_exact=True, follow=True, accept=["levels-published"]
        )
        await add(member, "visits", VISITS + FIRST_PERSON)
        await member.data.rebuild()
        await member.data.exclude("persons", column="id", ids=[3])
        await member.studies.approve(study, accept_exact=True)

        followed = (await member.studies.refresh()).id

        await net.cluster.until(lambda: net.read("m1", "study", study=followed)["state"] == "active", WAIT_S)
        await add(member, "visits", VISITS + FIRST_PERSON * 2, "teaching")
        await member.data.rebuild()
        assert any(note.startswith("version 5 of cohort is version 4 on the ledger") for note in notes)
        pending = (await member.studies.refresh()).id
        assert "another purpose" in await deferred_because(net, member, pending)

        await member.permits.stop(followed)

        await net.cluster.until(lambda: net.read("m1", "study", study=pending)["state"] == "withdrawn", WAIT_S)
