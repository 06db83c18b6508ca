"""Lists show the intermediate data sets under their result."""

import json
import re

from node.ledger.contracts.access import Operation
from node.testing.cluster import Cluster
from tests.members.test_copies import PERSONS, VISITS
from tests.members.test_join_lineage import printed_by
from tests.members.test_opt_out import owner
from tests.members.test_web import dashboard
from tests.members.test_web_access import signed_in
from tests.tools.sharing import add_rows, fetched, grant


async def test_matches_and_fetched_copies_are_folded_until_their_result_is_removed(tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (m1, login, admin), owner(m1) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m1/visits", VISITS, tmp_path)
        await add_rows(cluster, "m2/claims", VISITS.replace("score", "amount"), tmp_path)
        await grant(cluster, "m2/claims", "m1", Operation.DOWNLOAD)
        await fetched(m1, "m2/claims")
        await member.data.join("persons", "visits", on="id=pid", name="half")
        await member.data.join("half", "m2/claims", on="id=pid", name="all", purpose="tests")

        table, _, rest = (await printed_by(m1, "data list")).partition("results")
        listed = json.loads(await printed_by(m1, "data list --json"))

        assert [name in table for name in ("m1/persons", "m1/visits", "m1/half", "m2/claims")] == [1, 1, 0, 0]
        assert any(all(name in line for name in ("m1/all", "m1/half, m2/claims")) for line in rest.splitlines())
        assert "Only in your vault" not in rest
        assert {each["data"]: each["intermediate_of"] for each in listed} == {
            "m1/persons": [],
            "m1/visits": [],
            "m1/half": ["m1/all"],
            "m2/claims": ["m1/all"],
        }

        page = (await admin.open("/data"))[2]
        (folded,) = re.findall(r"<details><summary>Intermediate data sets of m1/all.*?</details>", page, re.DOTALL)
        rows = [f'<th scope="row" class="name">{name}</th>' for name in ("m1/half", "m2/claims")]
        assert [(row in folded, page.count(row)) for row in rows] == [(True, 1)] * 2
        assert '<th scope="row" class="name">half</th>' not in page
        page = (await (await signed_in(m1, login, "ana", roles=["analyst"])).open("/data"))[2]
        assert ("m1/all" in page, '<th scope="row" class="name">half</th>' in page) == (False, True)

        await member.data.remove("all")

        assert [each["intermediate_of"] for each in await member.data.list()] == [[]] * 4
