"""When a daemon confirms its folder as the live member."""

import shutil

from node.app.folder.live import copy_notice, mark_restored
from node.edge.rpc import PENDING
from node.ledger.contracts import replicas
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.tools.sharing import add_rows


async def test_restored_member_is_confirmed_when_it_votes_again(tmp_path):
    async with Cluster(1, network="memory") as cluster:
        m1 = cluster["m1"]
        assert copy_notice(m1.folder) is None
        await add_rows(cluster, "m1/rows", "age\n50\n", tmp_path)
        await cluster.kill("m1")
        (m1.folder.root / "votes.log").unlink()
        mark_restored(m1.folder, str(tmp_path / "lost"))

        await cluster.restart("m1")

        assert "may be a copy" in copy_notice(m1.folder)
        await m1.up.backend.recover()
        await cluster.until(lambda: copy_notice(m1.folder) is None)


async def test_copy_with_vote_log_needs_new_block(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        m1 = cluster["m1"]
        await cluster.kill("m2")
        await cluster.kill("m1")
        mark_restored(m1.folder, str(tmp_path / "elsewhere"))

        await cluster.restart("m1")
        assert "may be a copy" in copy_notice(m1.folder)

        await cluster.restart("m2")
        await add_rows(cluster, "m1/rows", "age\n50\n", tmp_path)
        await cluster.until(lambda: copy_notice(m1.folder) is None)


async def test_copy_releases_no_replica_while_its_original_exists(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        m1 = cluster["m1"]
        await add_rows(cluster, "m1/rows", "age\n50\n", tmp_path)
        async with m1.connect() as member:
            await member.sharing.replicate("rows", "m2")
        await cluster.kill("m1")
        original = shutil.copytree(m1.folder.root, tmp_path / "original")
        mark_restored(m1.folder, str(original))
        await cluster.restart("m1")

        def has_replica():
            return replicas.replica(view(m1.up.store.state, replicas.NAME), "m1/rows", 1, "m2") is not None

        async with m1.connect() as member:
            outcome = await member.sharing.release("rows", "m2")
        await add_rows(cluster, "m1/second", "age\n60\n", tmp_path)
        assert outcome.code == PENDING
        assert f"a copy of {original}" in outcome.notes[-1]
        assert has_replica()

        shutil.rmtree(original)
        await add_rows(cluster, "m1/third", "age\n70\n", tmp_path)
        await cluster.until(lambda: not has_replica())
