"""Identical copies and a restore restrict every reader of rows, not only jobs and studies."""

import shutil

import pytest

from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.ports import LinkError
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import ChunksRequest, Fetching
from node.ledger.contracts.access import Operation
from node.testing.cluster import Cluster
from tests.members.test_copies import PERSONS, VISITS
from tests.members.test_opt_out import owner
from tests.tools.sharing import add_rows, fetched, grant, held_vault


async def assert_not_served(cluster, download, reason):
    request = ChunksRequest(Fetching(bytes.fromhex(download["fetch"])), 0, 1)
    with pytest.raises(LinkError, match=reason):
        await anext(cluster["m2"].up.transport.fetch("m1", encode(ask_for(request))))


async def restore(cluster, org, backup):
    member = cluster[org]
    await cluster.kill(org)
    shutil.rmtree(member.folder.root)
    shutil.copytree(backup, member.folder.root, ignore=shutil.ignore_patterns("votes.log"))


async def test_copy_has_the_pause_and_the_budget_of_its_original(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        for name in ("persons", "twin"):
            await add_rows(cluster, f"m1/{name}", PERSONS, tmp_path)
        await grant(cluster, "m1/twin", "m2", Operation.DOWNLOAD)
        download = await fetched(cluster["m2"], "m1/twin")

        held_vault(m1).pauses.add("persons", bytes(32), "an exclusion", ())

        await assert_not_served(cluster, download, "paused")
        with pytest.raises(ExplainedError, match="copy of m1/persons, and persons is paused"):
            await member.data.extract("twin", tmp_path / "paused")

        await member.data.resume("persons")
        await member.privacy.set_budget("persons", epsilon=1)

        await assert_not_served(cluster, download, "budget")
        (permit,) = [each for each in await member.permits.list() if each["data"] == ["m1/twin"]]
        assert permit["blocked"] == ["m2"]
        await member.data.extract("twin", tmp_path / "budgeted")


async def test_copy_of_a_join_has_the_limits_of_its_fetched_source(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m2/visits", VISITS, tmp_path)
        basis = await grant(cluster, "m2/visits", "m1", Operation.DOWNLOAD)
        await fetched(m1, "m2/visits")
        await member.data.join("persons", "m2/visits", on="id=pid", name="cohort", purpose="tests")
        (export,) = (await member.data.extract("cohort", tmp_path / "export")).files
        await member.data.add(export, "twin", label="twin", purpose="tests")
        await member.data.extract("twin", tmp_path / "before")
        await cluster.until_height(m1.height)
        await grant(cluster, "m1/twin", "m2", Operation.DOWNLOAD)
        assert (await fetched(cluster["m2"], "m1/twin"))["state"] == "stopped"

        async with cluster["m2"].connect() as partner:
            await cluster.until_height((await partner.requests.revoke(basis.hex(), "ended")).height)

        with pytest.raises(ExplainedError, match=r"copy of a derived data set, .* has ended"):
            await member.data.extract("twin", tmp_path / "after")
        await member.data.extract("persons", tmp_path / "own")


async def test_commands_read_no_rows_until_a_restored_member_has_caught_up(tmp_path):
    async with Cluster(4, network="memory") as cluster:
        m1 = cluster["m1"]
        cluster.write_genesis("m1")
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        await add_rows(cluster, "m1/labs", VISITS, tmp_path)
        await add_rows(cluster, "m2/visits", VISITS, tmp_path)
        basis = await grant(cluster, "m2/visits", "m1", Operation.DOWNLOAD)
        await fetched(m1, "m2/visits")
        await cluster.kill("m1")
        shutil.copytree(m1.folder.root, tmp_path / "backup")
        await cluster.restart("m1")
        async with owner(m1) as member, cluster["m2"].connect() as partner:
            await member.data.exclude("persons", column="id", ids=["p3"])
            await cluster.until_height((await partner.requests.revoke(basis.hex(), "ended")).height)

            await restore(cluster, "m1", tmp_path / "backup")

            for name in ("persons", "labs", "m2/visits"):
                with pytest.raises(ExplainedError, match="restored from a backup"):
                    await member.data.extract(name, tmp_path / "early")
        await cluster.restart("m1")
        await cluster.until(lambda: m1.up.exits.why_paused() is None)
        async with owner(m1) as member:
            await member.data.extract("labs", tmp_path / "labs")
            for name, reason in (("persons", "persons is paused"), ("m2/visits", "has ended")):
                with pytest.raises(ExplainedError, match=reason):
                    await member.data.extract(name, tmp_path / "late")


async def test_resume_lets_a_member_without_a_network_read_its_own_rows_until_the_next_restore(tmp_path):
    async with Cluster(1, network="memory") as cluster, owner(m1 := cluster["m1"]) as member:
        await add_rows(cluster, "m1/persons", PERSONS, tmp_path)
        cluster.write_genesis("m1")
        await cluster.kill("m1")
        m1.folder.votes.unlink()

        await member.data.resume("persons")

        (file,) = (await member.data.extract("persons", tmp_path / "out")).files
        assert file.read_text() == PERSONS
        shutil.move(m1.folder.root, tmp_path / "backup")
        shutil.copytree(tmp_path / "backup", m1.folder.root)
        with pytest.raises(ExplainedError, match="restored from a backup"):
            await member.data.extract("persons", tmp_path / "again")
