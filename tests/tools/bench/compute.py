"""Part `compute`: tasks on four daemons that lend a core each, and a hundred organisations in a simulation.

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
from contextlib import AsyncExitStack
from itertools import count
from pathlib import Path
from statistics import median

from node.api import Member
from node.app.folder.settings import Folder
from node.base.machine import usable_cores
from node.local.processes import ClusterError, ProcessCluster
from node.programs.sandbox import why_not
from tests.tools.bench.metrics import Metric, ratio
from tests.tools.lending import jain_index, plan_over_bound

ORGS = ("owner", "second", "third", "killed")
ITEMS = 1_000
ITEM_S = 0.02
WAITING_ITEM_S = 0.04
EMPTY_ITEMS = 10_000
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


async def measure_compute(root: Path) -> list[Metric]:
    """The metrics of real daemons. Raises `ClusterError`, `OperatorError`."""
    cores = min(usable_cores(), len(ORGS))
    dask_s = await asyncio.to_thread(_dask_seconds, cores)
    cluster = ProcessCluster(root, ORGS, one_session=True)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, cluster.stop)
        await asyncio.to_thread(_found, cluster, root)
        await cluster.start()
        members = [await stack.enter_async_context(Member(cluster.folder(org))) for org in ORGS]
        for member in members:
            await member.programs.allow(root / "work.py")
            await member.resources.offer(root / "offer.toml")
        timer = _Timer(members[0], root)
        wall_s = median([await timer.seconds(ITEMS, compute_s=ITEM_S) for _ in range(RUNS)])
        empty_s = median([await timer.seconds(EMPTY_ITEMS) for _ in range(RUNS)])
        whole_s = median([await timer.seconds(ITEMS, wait_s=WAITING_ITEM_S) for _ in range(RUNS)])
        killed_s = median([await _with_one_killed(cluster, timer, whole_s / 2) for _ in range(RUNS)])
    work_s, share_s = ITEMS * ITEM_S / cores, whole_s / len(ORGS)
    rates = {"items_per_s": EMPTY_ITEMS / empty_s, "dask_items_per_s": EMPTY_ITEMS / dask_s}
    return [
        ratio("wall_over_work", wall_s, work_s, {"wall_s": wall_s, "work_s": work_s}),
        ratio("empty_items_over_dask", dask_s, empty_s, rates),
        Metric("killed_over_share", (killed_s - whole_s) / share_s, {"killed_s": killed_s, "whole_s": whole_s}),
    ]


async def measure_plans() -> list[Metric]:
    """The metrics of the simulation."""
    orgs, items = 100, 100_000
    plan = await asyncio.to_thread(plan_over_bound, orgs=orgs, items=items)
    fairness = await asyncio.to_thread(jain_index, orgs=orgs)
    return [
        Metric("plan_over_bound", plan, {"organisations": orgs, "items": items}),
        Metric("jain_index", fairness, {"organisations": orgs}),
    ]


class _Timer:
    """Runs tasks of one owner, and times them."""

    def __init__(self, owner: Member, root: Path) -> None:
        self._tasks = owner.tasks
        self._file = root / "task.toml"
        self._numbers = count()

    async def seconds(self, items: int, *, compute_s: float = 0, wait_s: float = 0) -> float:
        """How long a task takes. Raises `ClusterError` unless each item counted once."""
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
            since = time.monotonic()
            client.gather(client.map(abs, range(EMPTY_ITEMS), pure=False))
            seconds.append(time.monotonic() - since)
    return median(seconds)
