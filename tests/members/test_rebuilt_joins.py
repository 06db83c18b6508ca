"""Joins that are rebuilt under their name after a new grant or an opt-out."""

import hashlib
import json

import pytest
from pyarrow import parquet

from node.app.consent.datasets.fetched import holds_rows
from node.app.daemon.data_choice import DataChooser
from node.app.folder.audit_trail import AuditTrail
from node.base.errors import ExplainedError
from node.ledger.contracts import access
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.training import Used
from node.testing.cluster import Cluster
from tests.members.test_fetched_data import BOOK, CLIENTS, DATA, stored, to_delete
from tests.members.test_join_lineage import named
from tests.members.test_opt_out import owner
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, held_vault, say
from tests.unit.api.test_thresholds import train

pytestmark = pytest.mark.tier("release")

EXPORT = "record_id,redcap_repeat_instrument,redcap_repeat_instance,mrn,card,day,sbp\n" + "".join(
    f"{at},,,m{at},k{at},,\n{at},bp,1,,,1,1{at}0\n{at},bp,2,,,2,1{at}5\n" for at in (1, 2, 3)
)


def values(member, name, column):
    vault = held_vault(member)
    with vault.open(vault.records.version(name)) as file:
        return set(parquet.read_table(file)[column].drop_null().to_pylist())


async def fetch_granted_version(cluster, number, *operations):
    request = await say(cluster, "m1", "access", "request", access.Ask(DATA, PURPOSE, operations[0], None, ""))
    terms = access.GrantTerms(operations, versions=(number,))
    await say(cluster, "m2", "access", "grant-terms", access.GrantOnTerms(request, terms))
    assert (await fetched(cluster["m1"], DATA))["version"] == number
    return request


async def test_each_joined_version_obeys_the_grant_of_its_own_source(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        state = m1.up.store.state
        chooser = DataChooser("m1", m1.folder, state, lambda: held_vault(m1))
        await add_rows(cluster, "m1/clients", CLIENTS, tmp_path)
        await add_rows(cluster, DATA, BOOK, tmp_path)
        first = await fetch_granted_version(cluster, 1, Operation.TRAIN)
        await member.data.join("clients", DATA, on="id", name="joined", purpose=PURPOSE)
        await member.data.join("joined", "clients", on="id", name="further")
        await add_rows(cluster, DATA, BOOK.replace("c0,0", "c0,9"), tmp_path)
        second = await fetch_granted_version(cluster, 2, Operation.TRAIN)

        assert list(await member.data.rebuild()) == ["joined", "further"]

        for number, basis in ((1, first), (2, second)):
            _, used = await chooser.data_set("m1/further", b"", PURPOSE, number)
            assert used == (Used(DATA, number, basis),)

        # The renewal brings the same rows, so no version is added.
        await say(cluster, "m2", "access", "revoke", access.Revoke(second, ""))
        await chooser.data_set("m1/further", b"", PURPOSE, 1)
        await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
        await fetched(m1, DATA)
        with pytest.raises(ExplainedError, match="has ended"):
            await member.data.extract("further", tmp_path / "new")
        await member.data.rebuild("joined")
        assert list(await member.data.rebuild()) == ["further"]
        assert await member.data.rebuild() == {}
        assert await to_delete(member) == []
        with pytest.raises(ExplainedError, match="Request access for 'download'"):
            await member.data.extract("further", tmp_path / "old", version=1)

        await say(cluster, "m2", "access", "revoke", access.Revoke(first, ""))
        await member.data.extract("further", tmp_path / "new")
        await member.data.remove(DATA, ended=True)
        assert stored(m1) == {("m1/clients", 1), (DATA, 2), ("m1/joined", 2), ("m1/further", 2)}
        assert holds_rows(m1.folder, state, access.basis(state, second))
        await cluster.until(lambda: access.deletion(state, first))

        await member.data.exclude("clients", column="id", ids=["c1"])
        await member.data.extract("further", tmp_path / "without")


async def test_fetch_and_failed_rebuild_say_what_is_missing(tmp_path):
    notes = []
    async with Cluster(2, network="memory") as cluster, owner(cluster["m1"], say=notes.append) as member:
        await add_rows(cluster, "m1/clients", "id,card\nc0,k0\n", tmp_path)
        await add_rows(cluster, "m1/cards", "card,limit\nk0,5\n", tmp_path)
        await add_rows(cluster, DATA, BOOK, tmp_path)
        await fetch_granted_version(cluster, 1, Operation.DOWNLOAD)
        await member.data.join("clients", DATA, on="id", name="broken")
        await member.data.join("broken", "cards", on="card", name="further")
        await member.data.join("clients", "cards", on="card", name="independent")
        await member.sharing.fetch(DATA)
        await add_rows(cluster, DATA, BOOK.replace("c0,0", "c0,9"), tmp_path)
        await add_rows(cluster, "m1/clients", "number,card\nc0,k0\n", tmp_path)

        await member.sharing.fetch(DATA)
        with pytest.raises(ExplainedError, match="cannot rebuild broken") as raised:
            await member.data.rebuild()

        assert list(map(int, named(notes, "newer-version-not-granted", "latest"))) == [2]
        assert str(raised.value).splitlines()[-2:] == [
            "cannot rebuild further: it needs broken",
            "Rebuilt independent, which is at version 2 (1 row).",
        ]


async def test_exports_of_an_outdated_chain_need_an_acceptance_and_are_recorded(tmp_path):
    notes = []
    model, table = train(tmp_path, "binary")
    header, *lines = table.read_text().splitlines()
    rows = f"person,{header}\n" + "".join(f"p{at},{line}\n" for at, line in enumerate(lines))
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"], say=notes.append) as member:
        await add_rows(cluster, "m1/rows", rows, tmp_path)
        await add_rows(cluster, "m1/cards", "person,card\np0,5\n", tmp_path)
        await add_rows(cluster, "m1/loans", "person,loan\np0,5\n", tmp_path)
        await member.data.join("cards", "loans", on="person", name="inner")
        await member.data.join("rows", "inner", on="person", how="left", name="outer")
        await member.models.predict(model, "outer")
        await add_rows(cluster, "m1/cards", "person,card\np0,6\n", tmp_path)
        files = [tmp_path / name for name in ("p.npy", "p.csv", "f.parquet", "c.csv", "extracted")]

        with pytest.raises(ExplainedError, match="--accept join-outdated"):
            await member.data.extract("outer", files[4])
        accept = ["join-outdated"]
        predictions = await member.models.predict(model, "outer", accept=accept)
        predictions.write("outer", files[0])
        predictions.write("outer", files[1])
        await member.models.features(model, "outer", files[2], accept=accept)
        await member.data.convert("outer", files[3], accept=accept)
        await member.data.extract("outer", files[4], accept=accept)

        assert named(notes, "join-outdated", "name") == ["outer"] * 4
        entries = [json.loads(line) for path in AuditTrail(m1.folder).files() for line in path.read_text().splitlines()]
        exports = [entry["fields"] for entry in entries if entry["event"] == "data-exported"]
        assert [export["to"] for export in exports] == list(map(str, files))
        assert {(export["data"], int(export["version"])) for export in exports} == {("m1/outer", 1)}
        assert {export["model_sha256"] for export in exports[:3]} == {hashlib.sha256(model.read_bytes()).hexdigest()}
        reads = [entry["fields"] for entry in entries if entry["event"] == "data-read-locally"]
        assert [read["model_sha256"] for read in reads if "model" in read] == [exports[0]["model_sha256"]] * 3


async def test_opt_out_stops_joins_that_lack_the_redcap_row_with_the_id(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/export", EXPORT, tmp_path)
        await add_rows(cluster, "m1/labs", "mrn,ldl\nm1,3\nm2,4\nm9,5\n", tmp_path)
        await member.data.join("export", "labs", on="mrn", name="latest", last="day")
        await member.data.join("export", "labs", on="mrn", name="earliest", first="day", how="left")
        await member.data.join("labs", "export", on="mrn", name="reversed", last="day", how="left")
        await member.data.join("latest", "labs", on="mrn", name="further")
        await member.data.join("labs", "export", on="mrn", name="whole", how="left")
        expected = {"latest": {125}, "earliest": {120, 130}, "reversed": {125}, "further": {125}}

        await member.data.exclude("export", column="card", ids=["k1"])
        await member.data.resume("labs")

        assert values(m1, "whole", "sbp") == {120, 125}
        for name in expected:
            with pytest.raises(ExplainedError, match="excluded"):
                values(m1, name, "sbp")
        await member.data.rebuild()
        assert {name: values(m1, name, "sbp") for name in expected} == expected
