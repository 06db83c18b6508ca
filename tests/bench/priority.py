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
import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

import psutil

from node.app.folder.settings import Folder
from node.app.practice.plan import member_names, partition_rows, read_scenario
from node.app.practice.processes import ProcessCluster
from node.base.machine import usable_cores
from tests.bench.busy import PERCENT, SCENARIO, training, write_long_job
from tests.bench.consensus import final_latencies
from tests.bench.metrics import Metric, percentile, ratio

PRIORITIES = ("normal", "low", "idle")
TRANSACTIONS = 300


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
        async with training(cluster, write_long_job(root, scenario), shares):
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
