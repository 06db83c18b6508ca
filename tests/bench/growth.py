"""Parts `memory-...`: whether a daemon grows with the number of training rounds, tasks or transfers.

Four daemons repeat a workload, 50 times by default, while their resident memory is sampled every 50 ms. Each metric is
the peak over the whole run divided by the peak during its first tenth, for the worst member: 1 means no growth. Peaks
are compared, because memory that only the cycle collector frees rises and falls.

`memory_growth_rounds`: the rounds of one job with a model of 16 MB.
`memory_growth_tasks`: tasks of four items, on three lenders, each with 1 MB of input and 1 MB of results of its own.
`memory_growth_transfers`: different datasets of 16 MB, each fetched by one of three members in turn.
"""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path

import psutil
from rich.console import Console

from node.api import Member
from node.app.practice.plan import member_names, partition_rows, read_scenario, write_job
from node.app.practice.practice import allow_unsandboxed_programs
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import propose_and_approve
from node.app.practice.screen import Screen
from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.bench.progress import progress
from tests.tools.noise import write_noise

COUNT = 50
SAMPLE_S = 0.05
POLL_S = 0.2
SETTLE_S = 13.0
"""Before the last reading: a finished job keeps its last sums for two deadlines."""
BLOCK_S_MAX = 60.0
MODEL = {"kind": "mlp", "hidden": [2000, 2000]}
TRAINING = {"epochs": 1, "optimiser": "sgd", "learning_rate": 0.01, "batch_rows": 256}
DATASET_BYTES = 16 << 20
TASK_BYTES = 1 << 20
TASK_ITEMS = 4
PROGRAM = f"""
def run(item, data, config):
    with open(config["files"]["input.txt"]) as file:
        return file.read()[item::{TASK_ITEMS}]

def combine(results, config):
    return sum(map(len, results))
"""

Workload = Callable[[ProcessCluster, Sequence[Member], int], AsyncIterator[int]]
"""Repeats something so many times, and yields how many repetitions are done."""


async def measure_growth(root: Path, name: str, count: int) -> list[Metric]:
    """The metric of one of `WORKLOADS`. Raises `ClusterError`, `OperatorError`."""
    cluster = ProcessCluster(root, [org for org, _ in member_names(read_scenario("heart"), None)])
    async with AsyncExitStack() as stack:
        stack.push_async_callback(asyncio.to_thread, cluster.stop)
        await asyncio.to_thread(cluster.found, "bench")
        allow_unsandboxed_programs(cluster)
        await cluster.start()
        members = [await stack.enter_async_context(Member(cluster.folder(org))) for org in cluster.orgs]
        idle = _resident_mb(cluster)
        peaks = await _peaks(cluster, WORKLOADS[name](cluster, members, count))
        await asyncio.sleep(SETTLE_S)
        return [growth(f"memory_growth_{name}", count, peaks, idle, _resident_mb(cluster))]


def growth(
    name: str,
    count: int,
    peaks: Mapping[int, Mapping[str, float]],
    idle: Mapping[str, float],
    after: Mapping[str, float],
) -> Metric:
    """The metric. `peaks` has each member's peak in MB, by the number of repetitions that were done at the time."""
    early = {org: max(mb[org] for done, mb in peaks.items() if done < count / 10) for org in idle}
    overall = {org: max(mb[org] for mb in peaks.values()) for org in idle}
    worst = max(idle, key=lambda org: overall[org] / early[org])
    samples = {"idle": idle, "early_peak": early, "peak": overall, "after": after}
    raw = {f"{org}_{moment}_mb": mb[org] for org in idle for moment, mb in samples.items()}
    return ratio(name, overall[worst], early[worst], {**raw, "count": count})


async def _peaks(cluster: ProcessCluster, workload: AsyncIterator[int]) -> dict[int, dict[str, float]]:
    peaks: dict[int, dict[str, float]] = {}
    done = 0

    async def work() -> None:
        nonlocal done
        async for number in workload:
            if number // 5 > done // 5:
                progress(f"{number} done")
            done = number

    working = asyncio.create_task(work())
    try:
        while not working.done():
            known = peaks.get(done, {})
            peaks[done] = {org: max(mb, known.get(org, 0)) for org, mb in _resident_mb(cluster).items()}
            await asyncio.wait([working], timeout=SAMPLE_S)
        working.result()
    finally:
        working.cancel()
    return peaks


def _resident_mb(cluster: ProcessCluster) -> dict[str, float]:
    resident: dict[str, float] = {}
    for org in cluster.orgs:
        if (pid := cluster.pid(org)) is None:
            raise ClusterError(f"the daemon of {org} has exited; see its log in {cluster.folder(org)}")
        resident[org] = psutil.Process(pid).memory_info().rss / BYTES_PER_MB
    return resident


async def _rounds(cluster: ProcessCluster, _members: Sequence[Member], count: int) -> AsyncIterator[int]:
    heart = read_scenario("heart")
    scenario = replace(heart, recipe={**heart.recipe, "model": MODEL, "training": TRAINING})
    shares = await asyncio.to_thread(partition_rows, scenario, member_names(scenario, None), cluster.root, 0)
    _, file = write_job(scenario, cluster.root, seed=0)
    id_ = await propose_and_approve(cluster, file, shares, count, Screen(Console(quiet=True)))
    async with cluster.client(cluster.orgs[0]) as client:
        while (job := (await client.jobs(id_))[0])["state"] in ("proposed", "preparing", "training"):
            yield max(0, job["training_round"] - 1)
            await asyncio.sleep(POLL_S)
    if job["state"] != "done" or job["training_round"] != count:
        raise ClusterError(f"the job ended as {job['state']} in round {job['training_round']}: {job['reason']}")


async def _tasks(cluster: ProcessCluster, members: Sequence[Member], count: int) -> AsyncIterator[int]:
    owner, *lenders = members
    root = cluster.root
    (root / "work.py").write_text(PROGRAM)
    (root / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')
    names = [(await lender.status())["org"] for lender in lenders]
    task = f'program = "work.py"\nsplit = {TASK_ITEMS}\nfiles = ["input.txt"]\nlenders = {names}\n'
    (root / "task.toml").write_text(task)
    for lender in lenders:
        await lender.programs.allow(root / "work.py")
        await lender.resources.offer(root / "offer.toml")
    for done in range(1, count + 1):
        (root / "input.txt").write_text(os.urandom(TASK_BYTES // 2).hex())
        proposed = await owner.tasks.run(root / "task.toml")
        while (end := owner.tasks.end(proposed.id)) is None:  # noqa: ASYNC110 the daemon writes a file
            await asyncio.sleep(SAMPLE_S)
        if end["value"] != TASK_BYTES:
            raise ClusterError(f"the task gave a wrong result: {end}")
        yield done


async def _transfers(cluster: ProcessCluster, members: Sequence[Member], count: int) -> AsyncIterator[int]:
    owner, file = members[0], cluster.root / "noise.npz"
    for done in range(1, count + 1):
        name, turn = f"noise-{done}", 1 + done % (len(members) - 1)
        await asyncio.to_thread(write_noise, file, DATASET_BYTES)
        await owner.data.add(file, name, label="Noise", purpose="a benchmark")
        authorized = await owner.sharing.authorize(name, cluster.orgs[turn], accept=["purpose-differs"])
        await _until_height(cluster, authorized.height)
        sharing = members[turn].sharing
        *_, last = [step async for step in sharing.until_here(await sharing.fetch(f"{cluster.orgs[0]}/{name}"))]
        if last["state"] != "here":
            raise ClusterError(f"the transfer was stopped: {last['why']}")
        yield done


async def _until_height(cluster: ProcessCluster, height: int) -> None:
    await cluster.until(lambda all_: all(one["height"] >= height for one in all_.values()), "a block", BLOCK_S_MAX)


WORKLOADS: Mapping[str, Workload] = {"rounds": _rounds, "tasks": _tasks, "transfers": _transfers}
