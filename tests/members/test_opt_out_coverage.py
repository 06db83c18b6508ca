"""An opt-out covers copies and the other sources of joins, and pauses the other data sets that have its ids."""

import pytest

from node.base.errors import ExplainedError
from node.core.permits import Refusal
from node.engine.transfer.requests import ChunksRequest, Fetching
from node.testing.cluster import Cluster
from tests.members.test_opt_out import owner
from tests.members.test_opt_out_elsewhere import ids_in, table
from tests.members.test_stop_remains import sealed_grant
from tests.tools.forgery import refusal
from tests.tools.sharing import add_rows, fetched, held_vault

PERSONS = "id,email,region\n" + "".join(f"p{at},e{at},r{at % 2}\n" for at in range(4))
VISITS = "patient,visit\n" + "".join(f"p{at % 4},v{at}\n" for at in range(8))


async def add_all(cluster, folder, **tables):
    for name, rows in tables.items():
        await add_rows(cluster, f"m1/{name}", rows, folder)


async def test_opt_out_follows_joins_and_copies_and_pauses_by_personal_keys(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        labs = table(*(f"v{at}" for at in range(8)), column="sample", other="level")
        regions = table("r0", "r1", column="region", other="risk")
        bills = table("p0", "p1", column="payer", other="sum")
        await add_all(cluster, tmp_path, persons=PERSONS, visits=VISITS, twin=VISITS, labs=labs)
        await add_all(cluster, tmp_path, regions=regions, bills=bills)
        await member.data.join("persons", "visits", on="id=patient", name="cohort")
        await member.data.join("persons", "regions", on="region", name="rated")
        await member.data.join("twin", "bills", on="patient=payer", name="billed")
        await member.data.join("visits", "labs", on="visit=sample", name="tested")

        result = await member.data.exclude("persons", column="id", ids=["p1"])

        removed = {name: own.rows for name, own in result.also.items()}
        assert removed == {"visits": 2, "twin": 2, "bills": 1, "cohort": 2, "rated": 1, "billed": 2, "tested": 2}
        assert (result.elsewhere, held_vault(m1).pauses.names()) == (("labs",), ["labs"])

        await member.data.exclude("persons", column="id", ids=["p1"], also=["labs"])

        assert (held_vault(m1).pauses.names(), ids_in(m1, "labs")) == ([], ["v0", "v2", "v3", "v4", "v6", "v7"])
        erased = await member.data.erase("persons")
        assert ({each.name for each in erased.removed}, erased.kept) == ({"persons", *removed}, ())


async def test_opt_out_from_a_join_covers_its_sources_but_a_removed_join_only_pauses(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_all(cluster, tmp_path, persons=PERSONS, visits=VISITS, rooms=table("p1", "p2", column="room"))
        await member.data.join("persons", "visits", on="id=patient", name="cohort")
        await member.data.join("persons", "rooms", on="id=room", name="mistake")
        await member.data.remove("mistake")

        result = await member.data.exclude("cohort", column="id", ids=["p1"])

        assert {name: own.rows for name, own in result.also.items()} == {"persons": 1, "visits": 2}
        assert (result.elsewhere, ids_in(m1, "rooms")) == (("rooms",), ["p1", "p2"])


async def test_source_that_cannot_be_searched_is_paused_with_its_joins(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_all(cluster, tmp_path, persons=PERSONS, visits=VISITS)
        await member.data.join("persons", "visits", on="id=patient", name="cohort")
        await add_all(cluster, tmp_path, visits=VISITS.replace("patient", "mrn"))

        result = await member.data.exclude("persons", column="id", ids=["p1"])

        assert (result.elsewhere, list(result.also)) == (("visits",), ["cohort"])
        assert held_vault(m1).exclusions.read("visits").lists == ()
        with pytest.raises(ExplainedError, match="visits is paused"):
            await member.data.extract("cohort", tmp_path / "out")


async def test_paused_data_set_is_refused_to_a_recipient_until_the_owner_decides(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(cluster["m1"]) as member:
        await add_all(cluster, tmp_path, patients=table(7, 8, 9), staff=table(7, 9), labs=table(7, 1))
        await sealed_grant(cluster, "staff")
        fetch = bytes.fromhex((await fetched(cluster["m2"], "m1/staff"))["fetch"])
        request = ChunksRequest(Fetching(fetch), 0, 1)

        assert (await member.data.exclude("patients", column="id", ids=[7])).elsewhere == ("labs", "staff")

        assert await refusal(cluster["m1"], "m2", request) == Refusal.DATA_PAUSED.value
        await member.data.resume("staff")
        assert await refusal(cluster["m1"], "m2", request) is None
        # The decision holds for these ids, and for no others.
        assert (await member.data.exclude("labs", column="id", ids=[7])).elsewhere == ()
        assert (await member.data.exclude("patients", column="id", ids=[7, 8])).elsewhere == ()
        assert held_vault(cluster["m1"]).pauses.names() == []
        assert (await member.data.exclude("labs", column="id", ids=[9])).elsewhere == ("patients", "staff")
