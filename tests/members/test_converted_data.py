"""A conversion that is stored under a name is a derived data set."""

import pytest
from pyarrow import parquet

from node.api import InvalidArgument
from node.api.converting import NotConverted
from node.base.errors import ExplainedError
from node.testing.cluster import Cluster
from tests.members.test_opt_out import owner
from tests.tools.sharing import add_rows, held_vault

VISITS = "id,inches,sex\n007,70,Male\n7,60,Female\n12,65,Female\n"
RULES = """
[column.id]
rename = "patient"
[column.inches]
unit = { factor = 2.54, decimals = 1, from = "in", to = "cm" }
rename = "cm"
[column.sex]
map = { Male = "m", Female = "f" }
"""


def rows(member, name):
    vault = held_vault(member)
    with vault.open(vault.records.version(name)) as file:
        return [tuple(row.values()) for row in parquet.read_table(file).to_pylist()]


async def test_conversion_is_rebuilt_and_inherits_opt_outs(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/visits", VISITS, tmp_path)
        converted = await member.data.convert("visits", name="metric", conversions=RULES)
        assert (converted.stored.version, converted.rows) == (1, 3)
        assert rows(m1, "metric") == [("007", 177.8, "m"), ("7", 152.4, "f"), ("12", 165.1, "f")]
        assert b"Female" not in m1.folder.permits.read_bytes()

        await add_rows(cluster, "m1/visits", VISITS + "13,50,Male\n", tmp_path)
        assert (await member.data.lineage("metric"))["is_outdated"]
        assert list(await member.data.rebuild()) == ["metric"]
        await member.data.exclude("visits", column="id", ids=["12"])

        assert rows(m1, "metric") == [("007", 177.8, "m"), ("7", 152.4, "f"), ("13", 127.0, "m")]
        assert await member.data.rebuild() == {}

        await add_rows(cluster, "m1/visits", "id,inches,sex\n14,50,Other\n", tmp_path)
        with pytest.raises(InvalidArgument, match=r"cannot rebuild metric: 1 value .* could not be converted"):
            await member.data.rebuild()
        with pytest.raises(NotConverted):
            await member.data.convert("visits", name="other", conversions=RULES)
        assert not held_vault(m1).records.numbers("other")


async def test_opt_out_pauses_a_conversion_that_has_changed_the_ids(tmp_path):
    rules = '[column.id]\nmap = { a = "p1", b = "p2" }\n'
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/visits", "id,age\na,40\nb,50\n", tmp_path)
        await member.data.convert("visits", name="pseudonyms", conversions=rules)

        await member.data.exclude("visits", column="id", ids=["a"])

        with pytest.raises(ExplainedError):
            await member.data.extract("pseudonyms", tmp_path / "out")
        await member.data.rebuild()
        assert rows(m1, "pseudonyms") == [("p2", 50)]
