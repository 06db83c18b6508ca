"""Parts `compute-...`: tasks on four daemons that lend a core each, and a hundred organisations in a simulation.

A task's time runs from its proposal until its owner has the combined result. The program is a stranger's: it runs
behind walls where the machine has them, and its processes start anew for each task. Medians of three runs.

`wall_over_work`: 1,000 items that each use the processor for 20 ms, over that work divided by the cores in use.
`empty_items_over_dask`: items without work in a second, over those of a Dask cluster with as many cores.
`killed_over_share`: what the task takes longer when one member is killed half-way, over that member's share of the
time, a quarter. These items wait instead of computing; otherwise the others would get the killed member's core.
`plan_over_bound` and `jain_index`: see `tests.tools.lending`.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from pathlib import Path
from statistics import median

from node.api import Member
from node.app.folder.settings import Folder
from node.app.practice.processes import ClusterError, ProcessCluster
from node.base.machine import usable_cores
from node.base.sandbox.sandbox import why_not
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress
from tests.tools.lending import jain_index, plan_over_bound

ORGS = ("owner", "second", "third", "killed")
ITEMS = 1_000
ITEM_S = 0.02
WAITING_ITEM_S = 0.04
EMPTY_ITEMS = 10_000
DASK_ITEMS = 2_000
"""Fewer, because Dask needs over half a minute for `EMPTY_ITEMS`."""
SIMULATED_ORGS = 100
SIMULATED_ITEMS = 50_000
SIMULATED_MINUTES = 10
RUNS = 3
LOOK_S = 0.05
PROGRAM = """
import time

def run(item, data, config):
    until = time.thread_time() + config["compute_s"]
    while time.thread_time() < until:
        pass
    if config["wait_s"]:
        time.sleep(config["wait_s"])
    return item

def combine(results, config):
    return sum(results)
"""


async def measure_work(root: Path) -> list[Metric]:
    """`wall_over_work`. Raises `ClusterError`, `OperatorError`."""
    async with _lending(root) as (_, timer):
        wall_s = median([await timer.seconds(ITEMS, compute_s=ITEM_S) for _ in range(RUNS)])
    work_s = ITEMS * ITEM_S / _cores()
    return [ratio("wall_over_work", wall_s, work_s, {"wall_s": wall_s, "work_s": work_s})]


async def measure_empty(root: Path) -> list[Metric]:
    """`empty_items_over_dask`. Raises `ClusterError`, `OperatorError`."""
    dask_rate = DASK_ITEMS / await asyncio.to_thread(_dask_seconds, _cores())
    async with _lending(root) as (_, timer):
        rate = EMPTY_ITEMS / median([await timer.seconds(EMPTY_ITEMS) for _ in range(RUNS)])
    return [ratio("empty_items_over_dask", rate, dask_rate, {"items_per_s": rate, "dask_items_per_s": dask_rate})]


async def measure_killed(root: Path) -> list[Metric]:
    """`killed_over_share`. Raises `ClusterError`, `OperatorError`."""
    async with _lending(root) as (cluster, timer):
        whole_s = median([await timer.seconds(ITEMS, wait_s=WAITING_ITEM_S) for _ in range(RUNS)])
        killed_s = median([await _with_one_killed(cluster, timer, whole_s / 2) for _ in range(RUNS)])
    share_s = whole_s / len(ORGS)
    return [Metric("killed_over_share", (killed_s - whole_s) / share_s, {"killed_s": killed_s, "whole_s": whole_s})]


def measure_plan(items: int) -> list[Metric]:
    """`plan_over_bound`."""
    raw = {"organisations": SIMULATED_ORGS, "items": items}
    return [Metric("plan_over_bound", plan_over_bound(orgs=SIMULATED_ORGS, items=items), raw)]


def measure_fairness(minutes: int) -> list[Metric]:
    """`jain_index`, after so many simulated minutes."""
    raw = {"organisations": SIMULATED_ORGS, "minutes": minutes}
    return [Metric("jain_index", jain_index(orgs=SIMULATED_ORGS, minutes=minutes), raw)]


def _cores() -> int:
    return min(usable_cores(), len(ORGS))


@asynccontextmanager
async def _lending(root: Path) -> AsyncIterator[tuple[ProcessCluster, _Timer]]:
    cluster = ProcessCluster(root, ORGS, one_session=True)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, cluster.stop)
        await asyncio.to_thread(_found, cluster, root)
        await cluster.start()
        members = [await stack.enter_async_context(Member(cluster.folder(org))) for org in ORGS]
        for member in members:
            await member.programs.allow(root / "work.py")
            await member.resources.offer(root / "offer.toml")
        yield cluster, _Timer(members[0], root)


class _Timer:
    """Runs tasks of one owner, and times them."""

    def __init__(self, owner: Member, root: Path) -> None:
        self._tasks = owner.tasks
        self._file = root / "task.toml"
        self._numbers = count()

    async def seconds(self, items: int, *, compute_s: float = 0, wait_s: float = 0) -> float:
        """How long a task takes. Raises `ClusterError` unless each item counted once."""
        progress(f"a task of {items} items")
        # With a number of its own, no task finds the warm processes of the one before.
        config = f"compute_s = {compute_s}, wait_s = {wait_s}, number = {next(self._numbers)}"
        self._file.write_text(f'program = "work.py"\nsplit = {items}\nconfig = {{ {config} }}\n')
        since = time.monotonic()
        proposed = await self._tasks.run(self._file)
        while (end := self._tasks.end(proposed.id)) is None:  # noqa: ASYNC110 the daemon writes a file
            await asyncio.sleep(LOOK_S)
        if end["value"] != sum(range(items)):
            raise ClusterError(f"the task gave a wrong result: {end}")
        return time.monotonic() - since


async def _with_one_killed(cluster: ProcessCluster, timer: _Timer, after_s: float) -> float:
    killing = asyncio.get_running_loop().call_later(after_s, cluster.kill, ORGS[-1])
    try:
        seconds = await timer.seconds(ITEMS, wait_s=WAITING_ITEM_S)
    finally:
        killing.cancel()
    cluster.launch(ORGS[-1])
    await cluster.until(lambda found: len({one["height"] for one in found.values()}) == 1, "the killed member", 60)
    return seconds


def _found(cluster: ProcessCluster, root: Path) -> None:
    cluster.found("bench")
    (root / "work.py").write_text(PROGRAM)
    (root / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')
    unsandboxed = "" if why_not() is None else "[learning]\nunconfined = true\n"
    for org in ORGS:
        with Folder(cluster.folder(org)).settings.open("a") as settings:
            settings.write(f"\n[compute]\ncpu = 1\n{unsandboxed}")


def _dask_seconds(cores: int) -> float:
    # Imported here, because it is slow and no other part needs it.
    from distributed import Client, LocalCluster

    seconds = []
    quiet = {"dashboard_address": "127.0.0.1:0", "silence_logs": logging.CRITICAL}
    with LocalCluster(n_workers=cores, threads_per_worker=1, **quiet) as cluster, Client(cluster) as client:
        for _ in range(RUNS):
            progress(f"{DASK_ITEMS} items on Dask")
            since = time.monotonic()
            client.gather(client.map(abs, range(DASK_ITEMS), pure=False))
            seconds.append(time.monotonic() - since)
    return median(seconds)
