"""Part `consortium-daemons`: `--count` real daemons on this machine, by default 20.

`daemon_peak_mb_at_20`: the largest peak memory of a daemon after a regression, a tree job and a secure job. During
each, one daemon is killed and restarted. The jobs are drafts, with a longer deadline because the members share cores.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import psutil

from node.api import Member
from node.app.consent.lifecycle.store import JournalFile
from node.app.folder.settings import Folder
from node.app.practice.processes import ClusterError, ProcessCluster
from node.base.types import Digest
from node.core.permits.slots import SealSlot
from node.learning.spec.families import TABULAR, TREES, Family
from tests.bench.metrics import Metric, peak_bytes
from tests.bench.progress import progress
from tests.tools.consortium_rows import (
    FORMULA,
    TABLE_FILE,
    auc_on_new_rows,
    drafted_job,
    require_pooled_fit,
    site_table,
)

DAEMONS = 20
DEADLINE_MS = 120_000
ROUNDS = 3
POLL_S = 0.2
WAIT_S = 600


async def measure_restarts(root: Path, count: int) -> list[Metric]:
    """`daemon_peak_mb_at_20`. Raises `ExplainedError`."""
    cluster = ProcessCluster(root, [f"site-{number:02}" for number in range(count)])
    try:
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        tables = _write_tables([cluster.folder(org) for org in cluster.orgs])
        await _start_study(cluster, tables)
        raw = {"regression_s": await _regression(cluster)}
        raw["tree_job_s"], raw["tree_auc"] = await _job(cluster, tables, TREES)
        raw["secure_job_s"], raw["secure_auc"] = await _job(cluster, tables, TABULAR)
        peak = max(peak_bytes(psutil.Process(cluster.pid(org))) for org in cluster.orgs)
    finally:
        await asyncio.to_thread(cluster.stop)
    return [Metric("daemon_peak_mb_at_20", peak / 1e6, raw)]


def _client(cluster: ProcessCluster, org: str) -> Member:
    """A client that confirms everything."""
    return Member(cluster.folder(org), confirm=lambda question: None, say=lambda notice: None)


async def _until_height(cluster: ProcessCluster, height: int) -> None:
    """Wait until all members have this block."""
    await cluster.until(lambda statuses: all(one["height"] >= height for one in statuses.values()), "a block", WAIT_S)


async def _start_study(cluster: ProcessCluster, tables: Sequence[Path]) -> None:
    """Draft an exact study from the first table, and approve it with one table at each member."""
    file = cluster.root / "study.toml"
    async with _client(cluster, cluster.orgs[0]) as member:
        file.write_text((await member.studies.draft(tables[0], name="consortium", disclosure="exact")).text)
        study = await member.studies.propose(file)
    await _until_height(cluster, study.height)
    # One after the other, as people do. On few cores, starting all workers at once would exceed the calls' timeouts.
    for org, table in zip(cluster.orgs, tables, strict=True):
        async with _client(cluster, org) as member:
            approval = await member.studies.approve(study.id, table, accept_exact=True)
    await _until_height(cluster, approval.height)


async def _regression(cluster: ProcessCluster) -> float:
    progress("regression")
    since = time.monotonic()
    async with _client(cluster, cluster.orgs[0]) as member:
        fit = asyncio.create_task(member.stats.glm(FORMULA, family="binomial"))

        journal = JournalFile(Folder(cluster.folder(cluster.orgs[-1])))

        async def has_sealed_two_sums() -> bool:
            slots = [SealSlot(Digest(bytes.fromhex(query["id"])), 2).key for query in await member.stats.list()]
            return any(map(journal.read().release, slots))

        await _restart_when(cluster, has_sealed_two_sums)
        assert not fit.done(), "the query ended before the restart"
        require_pooled_fit([term["estimate"] for term in (await fit).json["terms"]], len(cluster.orgs))
    return time.monotonic() - since


async def _job(cluster: ProcessCluster, tables: Sequence[Path], family: Family) -> tuple[float, float]:
    """Returns the time from the last approval to the model, and its AUC."""
    progress(f"job of the family {family.name}")
    async with _client(cluster, cluster.orgs[0]) as member:
        job = await member.jobs.propose(drafted_job(tables[0], family), rounds=ROUNDS, deadline_ms=DEADLINE_MS)
        await _until_height(cluster, job.height)
        for org, table in zip(cluster.orgs, tables, strict=True):
            async with _client(cluster, org) as owner:
                await owner.jobs.approve(job.id, table)
        since = time.monotonic()

        async def is_training() -> bool:
            return (await member.jobs.get(job.id))["training_round"] >= 1

        await _restart_when(cluster, is_training)
    models = set()
    for org in cluster.orgs:
        model = await _final_model(cluster, org, job.id)
        models.add(model.read_bytes())
    assert len(models) == 1, "the members have different models"
    return time.monotonic() - since, auc_on_new_rows(model)


async def _final_model(cluster: ProcessCluster, org: str, job: str) -> Path:
    async with _client(cluster, org) as member, asyncio.timeout(2 * WAIT_S):
        while not ((details := await member.jobs.get(job))["state"] == "done" and details["model_path"]):
            if details["state"] == "failed":
                raise ClusterError(f"the job failed: {details['reason']}")
            await asyncio.sleep(POLL_S)
    return Path(details["model_path"])


async def _restart_when(cluster: ProcessCluster, holds: Callable[[], Awaitable[bool]]) -> None:
    async with asyncio.timeout(WAIT_S):
        while not await holds():  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
    victim = cluster.orgs[-1]
    cluster.kill(victim)
    cluster.launch(victim)
    progress(f"killed and restarted {victim}")


def _write_tables(folders: Sequence[Path]) -> list[Path]:
    for number, folder in enumerate(folders):
        folder.mkdir(parents=True, exist_ok=True)
        (folder / TABLE_FILE).write_text(site_table(number))
    return [folder / TABLE_FILE for folder in folders]
