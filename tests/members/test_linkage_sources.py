"""Which data a linkage's result comes from: any kind of table, and only the one that is approved now."""

import sqlite3
from contextlib import closing

import pytest
from openpyxl import Workbook

from node.app.consent.entries.linkages import shown_linkage
from node.app.daemon.linkages.channel import Channel, StatusRequest
from node.testing.cluster import WAIT_S
from tests.members.test_opt_out import DESCRIPTION, owner
from tests.tools.linkage_members import BANK, INSURER, PERSONS, SHARED, id_of, linkers

EXCLUDED = 20


async def uncommitted(net, purpose):
    """Start a linkage, and wait until both have stored a result that neither can commit."""

    def hides_results(server, request):
        # The proposer stores last, and needs statuses until then.
        return isinstance(request, StatusRequest) and net.stored_result(BANK, request.linkage) is not None

    net.holds = hides_results
    id_ = await net.start(purpose)
    await net.cluster.until(lambda: all(net.stored_result(org, id_) for org in PERSONS), 4 * WAIT_S)
    return id_


async def opt_out(net, org, id_):
    async with owner(net.cluster[org]) as member:
        await member.data.exclude("customers", column="nid", ids=[id_of(EXCLUDED)])
    await net.until(id_, "blocked", [org])


async def test_a_count_of_earlier_data_is_not_the_result_of_a_new_approval(tmp_path):
    async with linkers(tmp_path, ()) as net:
        id_ = await uncommitted(net, "count")

        await opt_out(net, BANK, id_)
        await net.approve(BANK, id_)
        net.release()
        await net.until(id_, "done")

        result = net.show(BANK, id_)["result"]
        assert (result["ids"], result["shared"]) == (29, 11)


async def test_a_match_runs_again_after_a_late_opt_out_at_the_partner(tmp_path):
    async with linkers(tmp_path, ()) as net:
        id_ = await uncommitted(net, "match")
        endpoint = net.cluster[BANK].up.linkages._endpoint
        channel = Channel(endpoint, id_, shown_linkage(endpoint.state, id_).terms)

        await opt_out(net, INSURER, id_)
        net.release()
        assert (await channel.status()).completed is None
        await net.until(id_, "waiting", [BANK])
        await net.approve(INSURER, id_)
        await net.until(id_, "done")

        assert net.keys(BANK) == net.keys(INSURER)
        assert set(net.keys(BANK)) == set(SHARED) - {EXCLUDED}


async def test_a_partner_does_not_finish_a_count_that_was_committed_on_its_earlier_data(tmp_path):
    async with linkers(tmp_path, ()) as net:
        id_ = await uncommitted(net, "count")
        net.holds = lambda server, request: server == BANK
        await net.until(id_, "done", [BANK])

        await opt_out(net, INSURER, id_)
        await net.approve(INSURER, id_)
        net.release()

        await net.until(id_, "failed", [INSURER])
        assert "ran on other data" in net.show(INSURER, id_)["reason"]


@pytest.mark.tier("release")
async def test_a_match_of_a_database_snapshot_and_a_workbook_equals_a_plain_join(tmp_path):
    bank_rows = [(10**11 + 7 * person, person) for person in PERSONS[BANK]] + [(None, 98)]
    insurer_rows = [(None, 99)] + [(10**11 + 7 * person, person) for person in reversed(PERSONS[INSURER])]
    book = Workbook()
    book.active.append(["nid", INSURER])
    for nid, person in insurer_rows:
        book.active.append([str(nid) if nid and person % 2 else nid, person])
    book.save(tmp_path / "policies.xlsx")
    async with linkers(tmp_path, ()) as net, owner(net.cluster[BANK]) as bank, owner(net.cluster[INSURER]) as insurer:
        folder = net.cluster[BANK].folder.root
        with (folder / "node.toml").open("a") as settings:
            settings.write('\n[sources.db]\nurl = "sqlite:///rows.db"\n')
        with closing(sqlite3.connect(folder / "rows.db")) as database, database:
            for name, rows in ((BANK, bank_rows), (INSURER, insurer_rows)):
                database.execute(f"CREATE TABLE {name} (nid INTEGER, {name} INTEGER)")
                database.executemany(f"INSERT INTO {name} VALUES (?, ?)", rows)
            joined = database.execute("SELECT bank, insurer FROM bank JOIN insurer USING (nid)").fetchall()
        await bank.data.add_query("db", "SELECT * FROM bank ORDER BY nid", "accounts", **DESCRIPTION)
        await insurer.data.add(tmp_path / "policies.xlsx", "policies", **DESCRIPTION)

        id_ = await net.propose(data_set="bank/accounts")
        await net.approve(INSURER, id_, data_set="insurer/policies")
        await net.until(id_, "done")

        insured = {key: person for person, key in net.keys(INSURER).items()}
        assert sorted((person, insured[key]) for person, key in net.keys(BANK).items()) == sorted(joined)
        assert len(insured) == len(joined) == len(SHARED)
