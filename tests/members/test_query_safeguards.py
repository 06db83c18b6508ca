"""What a site enforces in a query whatever the other owners do, and queries across a protocol upgrade."""

import numpy as np
import pytest

from node.analytics.spec.descriptive import Count, Table1
from node.analytics.spec.survival import KaplanMeier
from node.app.daemon.studies import own_tables
from node.core.permits import EgressPolicy
from node.edge.storage.reader import SqliteReader
from node.engine.training.algorithms import table_history
from node.engine.training.algorithms.statistics import Statistics
from node.engine.training.all_reduce import AllReduce
from node.ledger import protocol
from node.ledger.contracts import membership
from tests.tools.inline_statistics import inline_statistics  # noqa: F401
from tests.tools.study_cluster import WAIT_S, study_cluster
from tests.tools.variants import in_release

pytestmark = pytest.mark.usefixtures("inline_statistics")

LEVELS = ("a", "b", "c")
PLAN = {
    "columns": {"g": {"kind": "categorical", "levels": LEVELS}},
    "cohorts": {"all": {}, "without_c": {"where": ("g != c",)}, "only_c": {"where": ("g == c",)}},
}
TABLE = Table1(variables=("g",))


def write_levels(net, *sites):
    for org, counts in zip(net.owners, sites, strict=True):
        (net.cluster[org].folder.root / "rows.csv").write_text("\n".join(["g", *np.repeat(LEVELS, counts), ""]))


async def levels(net, query):
    return (await net.result(query))["result"]["variables"][0]["levels"]


async def upgrade(net):
    for org in net.owners:
        if protocol.in_force(net.cluster[org].up.store.state) == 3:
            await net.submit(org, membership.NAME, "upgrade", membership.Upgrade(4))


@pytest.mark.parametrize("number", [2, 3], ids=["merged-levels", "last-round"])
async def test_a_site_leaves_if_the_other_owner_drops_its_words(monkeypatch, number):
    leaves, advance, sums = AllReduce._leaves, Statistics.advance, []

    async def without_m2(self, step, layout, owner, work):
        parts = await leaves(self, step, layout, owner, work)
        is_dropped = (self._services.org, owner, step.record.training_round) == ("m1", "m2", number)
        return [memoryview(bytes(len(part))) for part in parts] if is_dropped else parts

    def record_sum(self, state, record, *arguments):
        sums.append(record.training_round)
        return advance(self, state, record, *arguments)

    monkeypatch.setattr(AllReduce, "_leaves", without_m2)
    monkeypatch.setattr(Statistics, "advance", record_sum)
    async with study_cluster(2, analyst=False, protocol=4) as net:
        write_levels(net, (10, 10, 10), (30, 30, 1))
        await net.start(PLAN)

        summary = await net.ended(await net.ask(TABLE))

        assert (summary["reason"], max(sums)) == ("m2 left: computation-failed", number)


async def test_one_owners_policy_applies_to_every_group():
    async with study_cluster(analyst=False) as net:
        write_levels(net, (10, 10, 0), (10, 10, 10), (10, 10, 0))
        net.calls("m3").data._egress = EgressPolicy(require_secure=True)
        await net.start(PLAN)

        by_site = await net.ended(await net.ask(Table1(variables=("g",), by="site")))
        blocked = [await net.run(query) for query in (TABLE, Count(cohort="only_c"))]

        assert by_site["state"] == "refused"
        assert "egress.require_secure needs rows of 3 sites in each group" in by_site["reason"]
        assert [result["rule"] for result in blocked] == ["contributors"] * 2
        assert await levels(net, await net.ask(TABLE.model_copy(update={"cohort": "without_c"}))) == ["a", "b"]


async def test_before_protocol_4_a_policy_refuses_groups_whose_sites_it_cannot_count():
    async with study_cluster(2, analyst=False, protocol=3) as net:
        write_levels(net, (10, 10, 0), (10, 10, 10))
        net.calls("m2").data._egress = EgressPolicy(contributors_min=2)
        await net.start(PLAN)

        table, one_site = [await net.ended(await net.ask(query)) for query in (TABLE, Count(cohort="only_c"))]

        assert table["state"] == "refused"
        assert "lepton network upgrade" in table["reason"]
        assert (one_site["state"], one_site["rule"]) == ("failed", "contributors")
        assert (await net.run())["result"]["rows"] == 50


async def test_a_rare_level_keeps_its_partner_across_the_upgrade_and_stricter_rules_veto_it():
    async with study_cluster(analyst=False, protocol=3) as net:
        write_levels(net, (12, 10, 1), (10, 14, 0), (10, 14, 0))
        first = await net.start(PLAN)
        assert "query version 1" in (await net.ended(await net.ask(TABLE, version=2)))["reason"]
        hold = net.hold("m2", "commit-masked")
        running = await net.ask(TABLE)
        await net.cluster.until(hold.reached.is_set, WAIT_S)

        await upgrade(net)
        hold.released.set()

        assert await levels(net, running) == ["b", "a + c"]
        assert await levels(net, await net.ask(TABLE)) == ["b", "a + c"]
        await net.start(PLAN | {"per_site_rules": True}, amends=first)
        assert (await net.run(TABLE))["rule"] == "cell-size"


async def test_an_analyst_cannot_bring_version_1_back():
    async with study_cluster(1, analyst=False) as net:
        write_levels(net, (10, 20, 1))
        await net.start(PLAN)

        assert "query version 4" in (await net.ended(await net.ask(TABLE, version=1)))["reason"]
        assert await levels(net, await net.ask(TABLE)) == ["a", "b + c"]


async def test_a_version_1_veto_is_shown_with_quoted_commands():
    columns = {"a b": {"kind": "numeric", "time_grid": (1.0,)}, "g": {"kind": "categorical", "levels": ("a", "b")}}
    async with study_cluster(1, analyst=False, protocol=3) as net:
        rows = [f"{at - 1},{'ab'[at % 2]}\n" for at in range(-5, 15)]
        (net.cluster["m1"].folder.root / "rows.csv").write_text("".join(["a b,g\n", *rows]))
        await net.start({"columns": columns, "cohorts": {"all": {}}}, kinds=("km",))

        result = await net.run(KaplanMeier(time="a b", event="g"))

        assert "--missing a b=CODE" in result["state"]
        assert "--missing 'a b=CODE'" in result["message"]


@pytest.mark.parametrize(
    ("version", "change"),
    [
        (4, {"columns": {"g": {"kind": "categorical", "levels": ("b", "a", "c")}}}),
        in_release(3, {"per_site_rules": True}),
    ],
    ids=["reordered-levels", "stricter-rules"],
)
async def test_sites_veto_a_rare_level_that_another_branch_merged_with_another_partner(version, change):
    async with study_cluster(analyst=False, protocol=version) as net:
        write_levels(net, (12, 10, 1), (10, 14, 0), (10, 14, 0))
        origin = await net.propose(PLAN)
        one, other = await net.propose(PLAN, amends=origin), await net.propose(PLAN | change, amends=origin)
        await net.activate(one)
        assert len(await levels(net, await net.ask(TABLE))) == 2

        await net.activate(other)

        assert (await net.run(TABLE))["rule"] == "cell-size"


@pytest.mark.parametrize("lost", ["ledger", "journal"])
async def test_sites_veto_reordered_levels_if_only_one_record_has_the_earlier_table(monkeypatch, lost):
    reordered = {"columns": {"g": {"kind": "categorical", "levels": ("b", "a", "c")}}}
    async with study_cluster(1, analyst=False) as net:
        write_levels(net, (12, 10, 1))
        first = await net.start(PLAN)
        assert len(await levels(net, await net.ask(TABLE))) == 2
        if lost == "ledger":
            monkeypatch.setattr(table_history, "_computed_queries", lambda state, study: iter(()))
        else:
            monkeypatch.setattr(own_tables, "_records", lambda journal, study: iter(()))

        await net.start(PLAN | reordered, amends=first)

        assert [(await net.run(TABLE))["rule"] for _ in range(2)] == ["cell-size"] * 2


def record_keys(monkeypatch):
    """The list of the ledger's keys that are read from now on. A list's page is followed by its ids."""
    keys, get, scan = [], SqliteReader.get, SqliteReader.scan

    def recorded_get(self, key):
        keys.append(key)
        return get(self, key)

    def recorded_scan(self, prefix):
        for key, value in scan(self, prefix):
            keys.append(key + value * (b"/listed/" in key))
            yield key, value

    monkeypatch.setattr(SqliteReader, "get", recorded_get)
    monkeypatch.setattr(SqliteReader, "scan", recorded_scan)
    return keys


@pytest.mark.tier("release")
async def test_a_table_reads_no_record_of_a_finished_query(monkeypatch):
    async with study_cluster(1, analyst=False) as net:
        write_levels(net, (12, 10, 1))
        await net.start(PLAN)
        finished = []
        for query in (Count(), TABLE, Count()):
            finished.append(await net.ask(query))
            await net.result(finished[-1])
        await net.cluster.kill("m1")
        # Release 0.5.0 left such a file for each query.
        pin = net.cluster["m1"].folder.inputs / f"{finished[0].hex()}.pin"
        pin.write_bytes(b"terms")
        await net.cluster.restart("m1")
        await net.run(Count())
        keys = record_keys(monkeypatch)

        assert len(await levels(net, await net.ask(TABLE))) == 2
        async with net.cluster["m1"].connect() as member:
            await member.stats.count()
        await net.cluster["m1"].up.backend.inbox()

        assert not pin.exists()
        assert keys
        assert [key for key in keys if any(query.hex().encode() in key for query in finished)] == []


@pytest.mark.tier("release")
async def test_an_amendments_first_table_reads_only_the_newest_query_of_the_old_version(monkeypatch):
    async with study_cluster(1, analyst=False) as net:
        write_levels(net, (12, 10, 1))
        first = await net.start(PLAN)
        older = []
        for query in (TABLE, Count(), Count(), Count(), Count()):
            older.append(await net.ask(query))
            await net.result(older[-1])
        await net.run(Count())
        await net.start(PLAN, amends=first)
        await net.cluster.kill("m1")
        await net.cluster.restart("m1")
        await net.run(Count())
        keys = record_keys(monkeypatch)

        assert len(await levels(net, await net.ask(TABLE))) == 2

        assert keys
        assert [key for key in keys if any(query.hex().encode() in key for query in older)] == []
