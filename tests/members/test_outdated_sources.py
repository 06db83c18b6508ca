"""A linkage or a task stops for a join that is out of date, as an approval does."""

import pytest

from node.api import FindingError
from node.base.errors import ExplainedError
from node.base.sandbox import sandbox
from node.edge.rpc import OperatorRefusal
from tests.members import test_remote_tasks
from tests.members.test_opt_out import owner
from tests.members.test_remote_tasks import site, waiting_id
from tests.tools.linkage_members import BANK, INSURER, PERSONS, SHARED, id_of, linkers, table
from tests.tools.sharing import PURPOSE, add_rows

OUTDATED = "the join rows is out of date"
ACCEPT = ["join-outdated"]

laptop = test_remote_tasks.laptop


def cards(limit):
    return "nid,limit\n" + "".join(f"{id_of(person)},{limit}\n" for person in PERSONS[BANK])


async def add_outdated_join(cluster, member, org, folder):
    await add_rows(cluster, f"{org}/persons", table(BANK), folder)
    await add_rows(cluster, f"{org}/cards", cards(5), folder)
    await member.data.join("persons", "cards", on="nid", name="rows", purpose=PURPOSE)
    await add_rows(cluster, f"{org}/cards", cards(6), folder)


async def test_linkage_of_an_outdated_join_needs_an_acceptance(tmp_path):
    async with linkers(tmp_path, ()) as net, owner(net.cluster[BANK]) as bank:
        await add_outdated_join(net.cluster, bank, BANK, tmp_path)
        terms = {"id_columns": ["nid"], "partner": INSURER, "purpose": "count"}
        with pytest.raises(FindingError, match=OUTDATED):
            await bank.linkages.propose("rows", **terms)
        assert await bank.linkages.list() == []
        with pytest.raises(OperatorRefusal, match=OUTDATED):
            await net.propose("count", data_set="bank/rows")
        assert await bank.linkages.list() == []

        linkage = (await bank.linkages.propose("rows", **terms, accept=ACCEPT)).transaction

        await net.cluster.until_height(net.cluster[BANK].height)
        await net.approve(INSURER, linkage)
        await net.until(linkage, "done")
        assert net.show(BANK, linkage)["result"]["shared"] == len(SHARED)


@pytest.mark.skipif(sandbox.why_not() is not None, reason="needs a sandbox")
async def test_task_on_an_outdated_join_needs_an_acceptance(tmp_path):
    async with site() as net, net.user("ana", "analyst") as ana, net.user("bo", "approver") as bo:
        await add_outdated_join(net.cluster, net.local, "m1", tmp_path)
        submission = await waiting_id(ana, "data.toml")
        with pytest.raises(ExplainedError, match=OUTDATED):
            await bo.tasks.approve(submission)
        with pytest.raises(FindingError, match=OUTDATED):
            await net.local.tasks.run("data.toml")
        assert await net.local.tasks.list() == []

        await bo.tasks.approve(submission, accept=ACCEPT)

        assert (await ana.tasks.run("data.toml")).accepted
        with pytest.warns(UserWarning, match=OUTDATED):
            assert (await net.local.tasks.run("data.toml", accept=ACCEPT)).accepted
