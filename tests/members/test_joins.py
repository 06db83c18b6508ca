"""Joined data sets, and what they inherit from their sources."""

import asyncio
import json
import re

import pytest
from pyarrow import parquet
from typer.testing import CliRunner

from node.app.folder.vaults import registration
from node.base.errors import ExplainedError
from node.cli.main import lepton
from node.core.permits import Kind, Name, Refusal
from node.edge.rpc import OperatorRefusal
from node.engine.transfer.requests import EnvelopeRequest
from node.ledger.contracts import access
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import Cluster
from tests.members.test_exact_studies import ACCEPT, EXACT
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.tools.sharing import add_rows, fetched, grant, held_vault, say
from tests.tools.study_cluster import study_cluster

PERSONS = "id,age,sex\n" + "".join(f"{at},{20 + at},{'FM'[at % 2]}\n" for at in range(1, 21))
VISITS = "patient,score,disease\n" + "".join(f"{at // 2:03},{at / 4},{at % 2}\n" for at in range(4, 46))
ON = "id=patient"


def ids_in(member, name):
    vault = held_vault(member)
    with vault.open(vault.records.version(name)) as file:
        return {int(id_) for id_ in parquet.read_table(file)["id"].to_pylist()}


async def approve_cohort(net, **terms):
    await net.propose(EXACT, owners=("m1",), **terms)
    await net.approve("m1", "", data_set="m1/cohort", choices=ACCEPT)


async def test_opt_outs_reach_what_is_joined_from_a_source(tmp_path, monkeypatch):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        share_held_keys(monkeypatch, m1)
        labs = "id,level\n" + "".join(f"{at},1\n" for at in range(9))
        for name, rows in (("persons", PERSONS), ("visits", VISITS), ("labs", labs)):
            await add_rows(cluster, f"m1/{name}", rows, tmp_path)
        await member.data.exclude("persons", column="id", ids=[2], also=["labs"])
        words = f"data join persons visits --on {ON} --name cohort --last score --purpose tests --yes --json".split()

        printed = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(m1.folder.root), *words])
        assert printed.exit_code == 0, printed.output
        await member.data.join("cohort", "labs", on="id", name="tested")
        result = await member.data.exclude("visits", column="patient", ids=["003"])
        await member.data.exclude("persons", column="id", ids=[4], also=["labs"])

        # The in-process daemon logs to the same stream.
        facts = json.loads(re.search(r"(?ms)^\{$.*?^\}", printed.stdout)[0])
        assert (facts["rows"], facts["unmatched"]) == (18, {"persons": 1, "visits": 6})
        assert {name: own.rows for name, own in result.also.items()} == dict.fromkeys(
            ("persons", "labs", "cohort", "tested"), 1
        )
        assert (ids_in(m1, "cohort"), ids_in(m1, "tested")) == (set(range(5, 21)), {5, 6, 7, 8})
        with pytest.raises(ExplainedError, match="excluded"):
            await member.data.extract("tested", tmp_path / "old", version=1)
        with pytest.raises(ExplainedError, match="other sources"):
            await member.data.join("persons", "labs", on="id", name="cohort")
        (tmp_path / "rows.csv").write_text(PERSONS)
        with pytest.raises(ExplainedError, match="derived from other data sets"):
            await member.data.add(tmp_path / "rows.csv", "cohort", label="rows", purpose="tests")

        await add_rows(cluster, "m1/rare", "id,gene\n20,1\n", tmp_path)
        await member.data.join("persons", "rare", on="id", name="tiny")
        await member.data.exclude("persons", column="id", ids=[20])
        assert 20 not in ids_in(m1, "cohort")
        with pytest.raises(ExplainedError, match="excluded"):
            ids_in(m1, "tiny")

        await add_rows(cluster, "m1/labs", "id,card\n5,a\n6,b\n", tmp_path)
        await member.data.exclude("labs", column="card", ids=["a"])
        with pytest.raises(ExplainedError, match="excluded"):
            ids_in(m1, "tested")


async def test_a_sources_budget_stops_studies_fetches_and_new_joins(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(m1 := net.cluster["m1"]) as member:
        for name, rows in (("persons", PERSONS), ("visits", VISITS)):
            await add_rows(net.cluster, f"m1/{name}", rows, tmp_path)
        await member.data.join("persons", "visits", on=ON, name="cohort", purpose="tests")
        await approve_cohort(net)
        basis = await grant(net.cluster, "m1/cohort", "m2", Operation.TRAIN)
        request = EnvelopeRequest(await say(net.cluster, "m2", "access", "fetch", access.Fetch(basis, 1)))
        assert (await net.run())["result"]["rows"] == 38
        assert m1.up._data_exits.envelope("m2", request) is None

        outcome = await member.privacy.set_budget("visits", epsilon=1)

        assert any("derived from it: cohort" in note for note in outcome.notes)
        assert "derived from one that has a privacy budget" in (await net.ended(await net.ask()))["reason"]
        assert m1.up._data_exits.envelope("m2", request) is Refusal.DATA_FORBIDDEN
        with pytest.raises(ExplainedError, match="m1/visits has a privacy budget"):
            await member.data.join("persons", "visits", on=ON, name="again", purpose="tests")


async def test_a_join_with_fetched_data_has_the_limits_of_its_grant(tmp_path):
    async with study_cluster(2, analyst=False) as net, owner(m1 := net.cluster["m1"]) as member:
        cluster = net.cluster
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m2/visits", VISITS, tmp_path)
        basis = await grant(cluster, "m2/visits", "m1", Operation.TRAIN)
        assert (await fetched(m1, "m2/visits"))["state"] == "here"

        result = await member.data.join("persons", "m2/visits", on=ON, name="cohort", purpose="tests")

        assert (result.rows, result.outcome) == (38, None)
        for read in (
            lambda: member.data.extract("cohort", tmp_path / "out"),
            lambda: member.data.convert("cohort", tmp_path / "out.csv"),
            lambda: member.stats.on_file("cohort").count(),
        ):
            with pytest.raises(ExplainedError, match="Request access for 'download'"):
                await read()
        with pytest.raises(OperatorRefusal, match="It is for the purpose tests"):
            await approve_cohort(net, purpose="marketing")
        await approve_cohort(net)
        assert (await net.run())["result"]["rows"] == 38
        assert net.read("m2", "study", study=net.id.hex(), count=0)["sites"]["m1"]["data_sets"] == ["m2/visits"]

        # Even if it is registered and granted without the client, its key stays.
        await say(cluster, "m1", "sharing", "register", registration(held_vault(m1).records.version("cohort")))
        onward = await grant(cluster, "m1/cohort", "m2", Operation.DOWNLOAD)
        fetch = await say(cluster, "m2", "access", "fetch", access.Fetch(onward, 1))
        assert m1.up._data_exits.envelope("m2", EnvelopeRequest(fetch)) is Refusal.DATA_FORBIDDEN
        assert not m1.up._data_exits.may_seal(access.basis(m1.up.store.state, onward), 1)

        async with owner(cluster["m2"]) as m2:
            await cluster.until_height((await m2.requests.revoke(basis.hex(), "ended")).height)
        assert "the grant for m2/visits has ended" in m1.up.gate.status_of(Name.of(Kind.STUDY, net.id)).reason
        with pytest.raises(ExplainedError, match="grant for m2/visits has ended"):
            await member.data.join("persons", "m2/visits", on=ON, name="again", purpose="tests")


async def test_opt_out_names_a_fetched_source_until_it_is_removed(tmp_path):
    notes = []
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m2/visits", VISITS, tmp_path)
        await grant(cluster, "m2/visits", "m1", Operation.TRAIN)
        await fetched(m1, "m2/visits")
        await member.data.join("persons", "m2/visits", on=ON, name="cohort", purpose="tests")

        await member.data.exclude("persons", column="id", ids=[3])
        note, backups = (await member.data.erase("persons")).unreachable

        assert "lepton data remove m2/visits" in note
        assert note in notes
        await member.data.remove("m2/visits", version=1, accept=["removal-keeps-derived"])
        assert (await member.data.erase("persons")).unreachable == (backups,)
