"""What an opt-out means for the members that have fetched a version, and for exported files."""

from dataclasses import replace

from node.core.permits import Refusal
from node.ledger.contracts import agreements
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import Cluster
from tests.members.test_fetched_data import stored, to_delete
from tests.members.test_grant_terms import network, settled, signed
from tests.members.test_opt_out import owner
from tests.members.test_stop_remains import fields
from tests.tools.forged_sharing import DATA as PATIENTS
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, held_vault

DATA = "m2/book"


async def test_a_recipient_is_asked_to_delete_only_the_retired_versions_and_their_joins(tmp_path):
    async with (
        Cluster(2, network="memory") as cluster,
        owner(m1 := cluster["m1"]) as member,
        owner(cluster["m2"]) as insurer,
    ):
        await add_rows(cluster, "m1/clients", "id,age\n" + "".join(f"c{at},{at}\n" for at in range(9)), tmp_path)
        for month in range(3):
            await add_rows(cluster, DATA, f"id,income\nc{2 * month},5\nc{2 * month + 1},6\n", tmp_path)
            if not month:
                await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
            await fetched(m1, DATA)
            await member.data.join("clients", DATA, on="id", name="joined", purpose=PURPOSE)
        watch, received = m1.up.transfers.retirements, held_vault(m1).received("m2")
        await watch.ask(everything=True)
        assert await to_delete(member) == []

        # The ledger shows nothing of this one, so only the periodic question finds it.
        await insurer.data.exclude("book", column="id", ids=["c0"])
        await watch.ask(everything=True)

        assert await to_delete(member) == [f"lepton data remove {DATA} --ended"]
        notes = []
        async with owner(m1, say=notes.append) as remover:
            await remover.data.remove(DATA, ended=True)
        assert [note for note in notes if "shares rows" in note] == []
        assert stored(m1) == {("m1/clients", 1), (DATA, 2), (DATA, 3), ("m1/joined", 2), ("m1/joined", 3)}

        await insurer.data.exclude("book", column="id", ids=["c4"])
        await cluster.until(lambda: received.is_retired_by_owner("book", received.version("book", 3).root))
        await member.data.remove(DATA, version=3)

        assert await to_delete(member) == [f"lepton data remove {DATA} --ended"]
        assert (await member.data.remove(DATA, ended=True)).name == "joined"
        assert await to_delete(member) == []


async def test_a_limited_grant_covers_a_replacement_only_after_an_approver_accepts_the_risk(tmp_path):
    async with network(tmp_path) as (net, west, north):
        await add_rows(net.cluster, PATIENTS, "age\n40\n41\n", tmp_path)
        # The agreement is meant for next month's version, but the opt-out takes that number.
        await signed(net, replace(net.terms(), scope=agreements.Scope((agreements.DataVersions(PATIENTS, (3, 4)),))))
        first = await settled(net, north.requests.ask(PATIENTS, purpose=PURPOSE, operation="download"))
        await settled(net, west.requests.grant(first.hex(), until="2099-12-31"))
        assert (await fetched(net.cluster["north"], PATIENTS))["version"] == 3

        excluded = await west.data.exclude("patients", column="age", ids=[41])
        await net.cluster.until_height(excluded.outcome.height)

        assert await net.refusal(first, version=4) == Refusal.OTHER_VERSION.value
        second = await settled(net, north.requests.ask(PATIENTS, purpose=PURPOSE, operation="download"))
        await settled(net, west.requests.grant(second.hex(), versions=[4]))
        assert "north has fetched version 3, which version 4 replaces" in " ".join(net.questions[-1].notes)
        assert await net.refusal(second, version=4) is None


async def test_deletions_list_the_exports_of_the_deleted_versions(tmp_path, monkeypatch):
    notes = []
    monkeypatch.chdir(tmp_path)
    async with Cluster(1, network="memory") as cluster, owner(cluster["m1"], say=notes.append) as member:
        for month, rows in (("january", "1\n2\n"), ("february", "3\n4\n")):
            await add_rows(cluster, "m1/loans", f"id\n{rows}", tmp_path)
            await member.data.extract("loans", month)
        await member.data.exclude("loans", column="id", ids=[1])

        for _ in range(2):
            erased = await member.data.erase("loans")
            assert fields(erased.unreachable, "exported-file-remains", "path") == [(str(tmp_path / "january"),)]
        await member.data.remove("loans")

        assert fields(notes, "exported-file-remains", "path") == [(str(tmp_path / "february"),)]
