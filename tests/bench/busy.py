"""Parts `consensus-training` and `consensus-long-rounds`: how much longer a transaction takes while members train.

`latency_p99_training_over_idle`: four daemons; the latency of one transaction after the other, submitted to final,
while all four train the scenario `heart`, over the same before the job is proposed. 99th percentiles. A training round
is over in a quarter of a second, so a transaction often meets a block of the rounds' own.
`long_rounds_over_idle` is the same with so many epochs that a training round takes seconds: what trainings that want
all cores cost, without those blocks.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from rich.console import Console

from node.app.practice.plan import Scenario, Share, member_names, partition_rows, read_scenario
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import propose_and_approve
from node.app.practice.screen import Screen
from tests.bench.consensus import final_latencies
from tests.bench.metrics import Metric, percentile, ratio
from tests.bench.progress import progress

SCENARIO = "heart"
ROUNDS = 400
"""More than the measurement needs."""
LONG_EPOCHS = 1_000
PERCENT = 99
START_S_MAX = 120


@dataclass(frozen=True, slots=True)
class _Latencies:
    """Seconds from submitting to final."""

    idle: list[float]
    training: list[float]
    training_rounds: int


async def measure_busy(root: Path, *, has_long_rounds: bool) -> list[Metric]:
    """`latency_p99_training_over_idle` or `long_rounds_over_idle`. Raises `ClusterError`, `OperatorError`."""
    scenario = read_scenario(SCENARIO)
    job_file = write_long_job(root, scenario) if has_long_rounds else scenario.folder / "job.json"
    latencies = await _latencies(root, scenario, job_file)
    raw = {
        "training_p99_ms": percentile(latencies.training, PERCENT) * 1000,
        "idle_p99_ms": percentile(latencies.idle, PERCENT) * 1000,
        "training_p50_ms": percentile(latencies.training, 50) * 1000,
        "idle_p50_ms": percentile(latencies.idle, 50) * 1000,
        "training_rounds": float(latencies.training_rounds),
    }
    name = "long_rounds_over_idle" if has_long_rounds else "latency_p99_training_over_idle"
    return [ratio(name, raw["training_p99_ms"], raw["idle_p99_ms"], raw)]


async def _latencies(root: Path, scenario: Scenario, job_file: Path) -> _Latencies:
    members = member_names(scenario, None)
    cluster = ProcessCluster(root, [org for org, _ in members], one_session=True)
    try:
        shares = await asyncio.to_thread(partition_rows, scenario, members, root, 0)
        await asyncio.to_thread(cluster.found, scenario.name)
        await cluster.start()
        asked = shares[0].org
        idle = await final_latencies(cluster, asked)
        async with training(cluster, job_file, shares) as id_:
            during = await final_latencies(cluster, asked, first=1_000)
        async with cluster.client(asked) as client:
            (job,) = await client.jobs(id_)
    finally:
        await asyncio.to_thread(cluster.stop)
    return _Latencies(idle, during, job["training_round"])


def write_long_job(root: Path, scenario: Scenario) -> Path:
    """The scenario's job file, with rounds that take seconds."""
    job = json.loads((scenario.folder / "job.json").read_text())
    job["recipe"]["training"]["epochs"] = LONG_EPOCHS
    (root / "long.json").write_text(json.dumps(job))
    return root / "long.json"


@asynccontextmanager
async def training(cluster: ProcessCluster, job_file: Path, shares: Sequence[Share]) -> AsyncIterator[bytes]:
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
