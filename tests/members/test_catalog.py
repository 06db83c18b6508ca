"""The catalog from a laptop and in the dashboard, and a study that is drafted from it."""

import html
import json

import pytest

from node.api import InvalidArgument, Member
from node.api.remote import NeedsServer, RemoteMember
from node.ledger.contracts import schemas
from node.testing.cluster import Cluster
from tests.members.test_remote import server, suggestion, write_table
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.tools.catalog import declared, table
from tests.tools.remote_user import command, token_of, use_laptop
from tests.tools.sharing import say


@pytest.fixture(autouse=True)
def laptop(monkeypatch, tmp_path):
    return use_laptop(monkeypatch, tmp_path / "laptop")


async def test_an_analyst_without_rows_drafts_proposes_and_queries(laptop, tmp_path):
    async with server() as (member, url, local):
        await local.data.add(write_table(tmp_path / "patients.csv"), "patients", label="Patients", purpose="ward care")
        token = token_of(member, "ana", "analyst")
        listed = await command("--remote", url, "data", "catalog", LEPTON_TOKEN=token)
        drafted = await command(*suggestion(listed, "new"), LEPTON_TOKEN=token)
        refused = await command(*suggestion(drafted, "propose"), fails=True, LEPTON_TOKEN=token)
        assert "such as an outcome: 'disease'" in drafted
        assert "write the `levels` of 'ward'" in refused

        text = (laptop / "study.toml").read_text().replace('"FILL IN"', '["a", "b"]')
        assert 'purpose = "ward care"' in text
        head, _, tail = text.rpartition("resolution = 1")
        (laptop / "study.toml").write_text(f"{head}levels = [0, 1]{tail}")
        async with RemoteMember(url, token=token) as analyst:
            study = await analyst.studies.propose("study.toml")
            await local.studies.approve(study.id, data_set="patients")
            fit = await analyst.stats.glm("disease ~ age + ward", family="binomial")

        assert (study.notes, fit.json["rows"]) == ((), 240)


async def test_yes_and_no_keep_their_spelling_from_the_table_to_the_result(tmp_path):
    rows = tmp_path / "rows.csv"
    rows.write_text("weight,smokes\n" + "".join(f"{60.5 + at % 17},{('No', 'Yes')[at % 2]}\n" for at in range(80)))
    async with server() as (_, _, local):
        (tmp_path / "schema.toml").write_text((await local.schemas.draft(rows)).text)
        await local.schemas.register(tmp_path / "schema.toml")
        await local.data.add(rows, "rows", label="Rows", purpose="care", schema="m1/rows")

        (tmp_path / "study.toml").write_text((await local.studies.draft(from_catalog="rows")).text)
        study = await local.studies.propose(tmp_path / "study.toml")
        await local.studies.approve(study.id, data_set="rows")
        fit = await local.stats.glm("weight ~ smokes", family="gaussian")

    assert fit.json["terms"][1]["name"] == "smokesYes"


async def test_every_client_shows_other_members_columns_as_text():
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        codebook = schemas.Register("codebook", "", (declared("sex", "text", levels=("F", EVIL)),))
        await say(cluster, "m2", "schemas", "register", codebook)
        columns = {"sex": "string", "[red]a\nnote: b": "double", EVIL: "double"}
        await say(cluster, "m2", "sharing", "register", table("rows", columns, schema="m2/codebook/1", label=EVIL))
        await say(cluster, "m1", "sharing", "register", table("rows", {"sex": "string"}))
        viewer, token = await signed_in(m1, login, "vic", roles=["viewer"]), token_of(m1, "ana", "analyst")

        page = (await viewer.open("/data/catalog"))[2]
        searched = (await viewer.open("/data/catalog?word=%22%3E%3Cb%3E"))[2]
        printed = await command("--dir", m1.folder.root, "data", "catalog")
        as_json = json.loads(await command("--dir", m1.folder.root, "data", "catalog", "SEX", "--json"))

        assert (EVIL in page, page.count(html.escape(EVIL))) == (False, 3)
        assert ('"><b>' in searched, "No registered table matches" in searched) == (False, True)
        assert "[red]a\N{REPLACEMENT CHARACTER}note: b" in printed
        async with RemoteMember(login.address, token=token) as analyst, Member(m1.folder.root) as local:
            assert await analyst.data.catalog("sex") == await local.data.catalog("sex") == as_json
            assert [entry["columns"][0]["levels"] for entry in as_json["data_sets"]] == [[], ["F", EVIL]]
            with pytest.raises(NeedsServer):
                await analyst.data.verify("rows")


async def test_a_proposal_names_the_owner_that_lacks_a_column(laptop):
    async with Cluster(members=3, network="memory") as cluster, dashboard(cluster) as (m1, login, _):
        await say(cluster, "m1", "sharing", "register", table("rows", {"age": "int64", "ldl": "double"}))
        await say(cluster, "m2", "sharing", "register", table("rows", {"age": "int64"}))
        await say(cluster, "m3", "sharing", "register", table("rows2", {"age": "int64", "ldl": "double"}))

        async with RemoteMember(login.address, token=token_of(m1, "ana", "analyst")) as analyst:
            (laptop / "named.toml").write_text((await analyst.studies.draft(from_catalog="rows")).text)
            (laptop / "one.toml").write_text((await analyst.studies.draft(from_catalog="m2/rows")).text)
            named, one = await analyst.studies.propose("named.toml"), await analyst.studies.propose("one.toml")

            assert [note.fields for note in named.notes] == [
                {"columns": "'ldl'", "data_sets": "m2/rows"},
                {"readers": "m3"},
            ]
            assert (await analyst.studies.get(named.id))["owners"] == ["m1", "m2"]
            assert (one.notes, (await analyst.studies.get(one.id))["owners"]) == ((), ["m1", "m2", "m3"])
            for options, problem in (
                ({}, "either a table"),
                ({"table": "rows.csv", "from_catalog": "rows"}, "either a table"),
                ({"from_catalog": "row"}, r"Did you mean rows\?"),
                ({"from_catalog": "rows", "owners": ["m3"]}, "it is at m1, m2"),
                ({"from_catalog": "rows", "read_as": ["codes"]}, "only to a table"),
            ):
                with pytest.raises(InvalidArgument, match=problem):
                    await analyst.studies.draft(**options)
