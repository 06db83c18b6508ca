"""A restore from a backup does not undo an opt-out."""

import asyncio
import shutil

import pytest
from typer.testing import CliRunner

from node.app.folder.audit_trail import AuditTrail
from node.app.folder.vaults import registration
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.ports import LinkError
from node.cli.main import lepton
from node.edge.vault import open_source
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import ChunksRequest, EnvelopeRequest, Fetching
from node.ledger.contracts import tasks, training
from node.ledger.contracts.access import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from tests.members.test_opt_out import DATA, DESCRIPTION, PERSONS, assert_results_lack, owner, start_on_data_set, table
from tests.tools.sharing import add_rows, fetched, grant, held_vault, say, use_held_keys
from tests.tools.study_cluster import WAIT_S, study_cluster
from tests.tools.tree_jobs import tree_job, tree_members


async def exclude_and_restore(cluster, tmp_path, persons, *, keeps_trail):
    """Exclude the persons one by one, and then restore m2's vault from before that."""
    m2 = cluster["m2"]
    shutil.copytree(m2.folder.vault, tmp_path / "backup")
    async with owner(m2) as member:
        for person in persons:
            await member.data.exclude("rows", column="id", ids=[person])
    await cluster.kill("m2")
    shutil.rmtree(m2.folder.vault)
    shutil.copytree(tmp_path / "backup", m2.folder.vault)
    if not keeps_trail:
        shutil.rmtree(m2.folder.audit)
    await cluster.restart("m2")


async def register_lost_version(cluster, tmp_path):
    """Let m2 see a block with a version that it lacks, as when it catches up after a restore."""
    vault = held_vault(cluster["m2"])
    (file := tmp_path / "lost.csv").write_text(table("m3"))
    version = vault.add(open_source(file), "rows", **DESCRIPTION, now_ms=1)
    vault.records.record_path(version).unlink()
    await say(cluster, "m2", "sharing", "register", registration(version))
    await cluster.until(lambda: vault.pauses.names() == ["rows"])
    return version


@pytest.mark.parametrize("keeps_trail", [False, True])
async def test_a_study_pauses_until_the_exclusion_is_repeated(tmp_path, keeps_trail):
    async with study_cluster(2) as bench:
        study = await start_on_data_set(bench, tmp_path)

        await exclude_and_restore(bench.cluster, tmp_path, [7], keeps_trail=keeps_trail)

        async with owner(m2 := bench.cluster["m2"]) as member:
            assert "m2 refused: It has paused the study" in (await bench.ended(await bench.ask()))["reason"]
            status = await asyncio.to_thread(CliRunner().invoke, lepton, ["--dir", str(m2.folder.root), "status"])
            assert "data resume rows" in " ".join(status.output.replace("│", " ").split())
            await member.data.exclude("rows", column="id", ids=[7])
            assert (await member.status())["paused_data"] == {}
            await member.studies.approve(study)
        await assert_results_lack(bench, (7,))


@pytest.mark.parametrize(
    ("repeated", "is_paused"), [(["a"], True), (["cd"], True), (["ab"], False), (["b", "a"], False)]
)
async def test_the_trail_shows_whether_all_ids_were_repeated(tmp_path, repeated, is_paused):
    async with Cluster(["m2"], network="memory") as cluster:
        await add_rows(cluster, DATA, table(), tmp_path)
        # No row has these ids, so the ledger shows nothing.
        await exclude_and_restore(cluster, tmp_path, "ab", keeps_trail=True)

        async with owner(cluster["m2"]) as member:
            assert "audit trail" in (await member.status())["paused_data"]["rows"]
            for ids in repeated:
                await member.data.exclude("rows", column="id", ids=list(ids))

            assert bool((await member.status())["paused_data"]) == is_paused


async def test_an_entry_of_an_earlier_release_pauses_until_a_confirmation(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster:
        m2 = cluster["m2"]
        await add_rows(cluster, DATA, table(), tmp_path)
        AuditTrail(m2.folder).record("persons-excluded", data=DATA, column="id", ids=1, rows=0)
        await cluster.until(lambda: held_vault(m2).pauses.names() == ["rows"])

        async with owner(m2) as member:
            await member.data.resume("rows")
        await cluster.kill("m2")
        await cluster.restart("m2")

        assert any("data-resumed" in path.read_text() for path in AuditTrail(m2.folder).files())
        async with owner(m2) as member:
            with pytest.raises(ExplainedError, match="not a paused data set"):
                await member.data.resume("rows")


@pytest.mark.parametrize("is_registered", [False, True])
async def test_a_study_on_a_file_pauses_although_the_backup_lacks_its_data_set(tmp_path, is_registered):
    async with study_cluster(2) as bench:
        m2 = bench.cluster["m2"]
        (file := m2.folder.root / "own.csv").write_text(table())
        await bench.propose()
        await bench.approve("m1")
        await bench.approve("m2", "own.csv", accept=PERSONS)
        version = held_vault(m2).add(open_source(file), "rows", **DESCRIPTION, now_ms=1)
        if is_registered:
            await say(bench.cluster, "m2", "sharing", "register", registration(version))
        async with owner(m2) as member:
            await member.data.exclude("rows", column="id", ids=[7])

        await bench.cluster.kill("m2")
        shutil.rmtree(m2.folder.vault)
        if is_registered:
            shutil.rmtree(m2.folder.audit)
        await bench.cluster.restart("m2")

        assert (await bench.ended(await bench.ask()))["state"] == "refused"


async def test_tasks_transfers_and_exports_pause_even_if_the_version_comes_back(tmp_path):
    async with Cluster(2, network="memory") as cluster, (m1 := cluster["m1"]).connect() as requester:
        m2 = cluster["m2"]
        await add_rows(cluster, DATA, table(), tmp_path)
        await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
        claim = Fetching(bytes.fromhex((await fetched(m1, DATA))["fetch"]))
        requests = [encode(ask_for(one)) for one in (ChunksRequest(claim, 0, 1), EnvelopeRequest(claim.fetch))]
        await grant(cluster, DATA, "m1", Operation.STATISTICS)
        (file := tmp_path / "task.toml").write_text(f'program = "statistics"\npurpose = "tests"\ndata = ["{DATA}"]\n')
        await cluster.until_height((outcome := await requester.tasks.run(file)).height)
        task = tasks.task(view(m2.up.store.state, tasks.NAME), outcome.transaction)

        held_vault(m2).records.keep(await register_lost_version(cluster, tmp_path))

        assert m2.up._gate.why_not_task(outcome.transaction, task) is not None
        for request in requests:
            with pytest.raises(LinkError, match="has paused the use of the data"):
                await anext(m1.up.transport.fetch("m2", request))
        async with owner(m2) as member:
            with pytest.raises(ExplainedError, match="rows is paused"):
                await member.data.extract("rows", tmp_path / "out")
            await member.data.resume("rows")
        assert m2.up._gate.why_not_task(outcome.transaction, task) is None
        for request in requests:
            assert await anext(m1.up.transport.fetch("m2", request))


async def test_a_job_waits_for_the_confirmation(tmp_path):
    async with tree_members(tmp_path) as network:
        cluster = network.cluster
        await add_rows(cluster, DATA, network.files["m2"].read_text(), tmp_path)
        id_ = await network.propose(tree_job(rounds=500, held_out=False))
        data = {org: {"data": file} for org, file in network.files.items()} | {"m2": {"data_set": DATA}}
        await asyncio.gather(*(each.jobs.approve(id_, **data[org]) for org, each in network.clients.items()))

        def job():
            return training.job(view(cluster["m2"].up.store.state, training.CONTRACT), bytes.fromhex(id_))

        await cluster.until(lambda: job().training_round > 1, WAIT_S)

        await register_lost_version(cluster, tmp_path)

        assert "rows is paused" in cluster["m2"].up._gate.job_stop(job()).reason
        paused_in = job().training_round
        use_held_keys(network.clients["m2"], cluster["m2"])
        await network.clients["m2"].data.resume("rows")
        await cluster.until(lambda: job().training_round > paused_in, WAIT_S)
        assert not job().is_left_out("m2")


@pytest.mark.tier("release")
async def test_a_lost_version_keeps_its_number_and_is_not_reported_as_unregistered(tmp_path):
    async with Cluster(2, network="memory") as cluster, owner(cluster["m2"]) as member:
        await add_rows(cluster, DATA, table(), tmp_path)
        await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
        await register_lost_version(cluster, tmp_path)

        # Only the lost version can have this person.
        await member.data.exclude("rows", column="id", ids=["a"])

        assert (await member.status())["unregistered_data"] == []
        assert "The ledger lists none yet" in (await fetched(cluster["m1"], DATA))["why"]
        await add_rows(cluster, DATA, table("m1"), tmp_path)
        assert (await member.data.show("rows"))["version"] == (await fetched(cluster["m1"], DATA))["version"] == 3
        restored = await asyncio.to_thread(
            CliRunner().invoke, lepton, ["--dir", str(cluster["m2"].folder.root), "data", "restore", "rows"]
        )
        assert "Version 3 of rows is complete" in restored.output


async def test_a_removed_version_pauses_nothing(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(cluster["m2"]) as member:
        for org in ("m1", "m2"):
            await add_rows(cluster, DATA, table(org), tmp_path)

        await member.data.remove("rows")
        await add_rows(cluster, DATA, table("m3"), tmp_path)

        assert (await member.status())["paused_data"] == {}
