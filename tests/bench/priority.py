"""Parts `priority-normal`, `priority-low` and `priority-idle`: training and consensus on a server with other users.

Four daemons train the scenario `heart` with rounds of several seconds. The other users are one busy loop per core, at
the default priority and in the daemons' session, so that autogroups don't divide the cores.

| metric | ratio |
|---|---|
| `cpu_share` | CPU time of a worker / that of a busy loop; 1 is a fair share |
| `p99_dedicated` | p99 transaction latency while training / before the job, without other users |
| `p99_shared` | the same, both with other users |
"""

import asyncio
import json
import statistics
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import psutil
from rich.console import Console

from node.app.folder.settings import Folder
from node.app.practice.plan import Scenario, Share, member_names, partition_rows, read_scenario
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import propose_and_approve
from node.app.practice.screen import Screen
from node.base.machine import usable_cores
from tests.bench.consensus import final_latencies
from tests.bench.metrics import Metric, percentile, ratio
from tests.bench.progress import progress

PRIORITIES = ("normal", "low", "idle")
TRANSACTIONS = 300
SCENARIO = "heart"
ROUNDS = 400
"""More than the measurement needs."""
LONG_EPOCHS = 1_000
PERCENT = 99
START_S_MAX = 120


def priority_metrics(priority: str) -> tuple[str, ...]:
    return tuple(f"{priority}_{name}" for name in ("cpu_share", "p99_dedicated", "p99_shared"))


async def measure_priority(root: Path, priority: str) -> list[Metric]:
    """The three metrics of one priority. Raises `ClusterError`, `OperatorError`."""
    scenario = read_scenario(SCENARIO)
    members = member_names(scenario, None)
    cluster = ProcessCluster(root, [org for org, _ in members], one_session=True)
    try:
        shares = await asyncio.to_thread(partition_rows, scenario, members, root, 0)
        await asyncio.to_thread(cluster.found, scenario.name)
        for org in cluster.orgs:
            with Folder(cluster.folder(org)).settings.open("a") as settings:
                settings.write(f'[learning]\npriority = "{priority}"\n')
        await cluster.start()
        latencies = partial(final_latencies, cluster, shares[0].org, count=TRANSACTIONS)
        idle = await latencies(first=0)
        with _other_users():
            loaded = await latencies(first=1_000)
        async with _training(cluster, _write_long_job(root, scenario), shares):
            dedicated = await latencies(first=2_000)
            workers = [worker for org in cluster.orgs for worker in psutil.Process(cluster.pid(org)).children()]
            with _other_users() as loops:
                before_s = _mean_cpu_s(workers), _mean_cpu_s(loops)
                shared = await latencies(first=3_000)
                worker_s, loop_s = _mean_cpu_s(workers) - before_s[0], _mean_cpu_s(loops) - before_s[1]
    finally:
        await asyncio.to_thread(cluster.stop)
    share, p99_dedicated, p99_shared = priority_metrics(priority)
    return [
        Metric(share, worker_s / loop_s, {"worker_cpu_s": worker_s, "loop_cpu_s": loop_s}),
        _slowdown(p99_dedicated, dedicated, idle),
        _slowdown(p99_shared, shared, loaded),
    ]


def _write_long_job(root: Path, scenario: Scenario) -> Path:
    """The scenario's job file, with rounds that take seconds."""
    job = json.loads((scenario.folder / "job.json").read_text())
    job["recipe"]["training"]["epochs"] = LONG_EPOCHS
    (root / "long.json").write_text(json.dumps(job))
    return root / "long.json"


@asynccontextmanager
async def _training(cluster: ProcessCluster, job_file: Path, shares: Sequence[Share]) -> AsyncIterator[bytes]:
    """Run the body while all members train; yields the job's id. Raises `ClusterError` if the job stops meanwhile."""
    progress("starting the job")
    id_ = await propose_and_approve(cluster, job_file, shares, ROUNDS, Screen(Console(quiet=True)))
    await _until_they_train(cluster, shares[0].org, id_)
    yield id_
    async with cluster.client(shares[0].org) as client:
        (job,) = await client.jobs(id_)
    if job["state"] != "training":
        raise ClusterError(f"the job was {job['state']} when the measurement ended: they did not train all the time")


async def _until_they_train(cluster: ProcessCluster, asked: str, job: bytes) -> None:
    """Past the first training round: before it the processes that train only start. Raises `ClusterError`."""
    deadline = time.monotonic() + START_S_MAX
    async with cluster.client(asked) as client:
        while (await client.jobs(job))[0]["training_round"] < 2:
            if time.monotonic() > deadline:
                raise ClusterError(f"the first training round did not end within {START_S_MAX} s")
            await asyncio.sleep(0.1)


@contextmanager
def _other_users() -> Iterator[list[psutil.Process]]:
    with ExitStack() as stack:
        loops = []
        for _ in range(usable_cores()):
            loop = stack.enter_context(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            stack.callback(loop.kill)
            loops.append(psutil.Process(loop.pid))
        yield loops


def _mean_cpu_s(processes: Sequence[psutil.Process]) -> float:
    return statistics.mean(sum(process.cpu_times()[:2]) for process in processes)


def _slowdown(name: str, during: Sequence[float], before: Sequence[float]) -> Metric:
    raw = {
        f"{phase}_p{percent}_ms": percentile(seconds, percent) * 1000
        for phase, seconds in (("training", during), ("before", before))
        for percent in (50, PERCENT)
    }
    return ratio(name, percentile(during, PERCENT), percentile(before, PERCENT), raw)
