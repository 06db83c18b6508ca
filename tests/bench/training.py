"""Part `training`: a training round of four daemons, compared with the training alone.

`round_over_training`: the scenario `heart` on four daemon processes; `cnn_round_over_training`: `digits`, an epoch of
about a thousand images by a convolutional network of 50,000 parameters; `mlp_round_over_training`: the same images by a
MLP of ten million. The rounds are as long as the ledger says: from one
training round's opening to the next one's, by the blocks' times; the median, without the first. Over the same four
local trainings on the same rows in four bare processes, begun together on the same cores, nothing read or sent, from
the word "go" to the last one's end; the median again. So the metric holds agreement, exchange, disk and waiting.
"""

import asyncio
import statistics
import time
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from rich.console import Console

from node.app.folder.settings import Folder
from node.app.practice.plan import Scenario, Share, member_names, partition_rows, read_scenario, write_job
from node.app.practice.processes import ClusterError, ProcessCluster
from node.app.practice.run import propose_and_approve, settle
from node.app.practice.screen import Screen
from node.base.types import Digest
from node.edge.storage.reader import SqliteReader
from node.learning.program.catalog import builtin_programs
from node.ledger.contracts.contract import view
from node.ledger.contracts.training import CONTRACT, TrainingRound
from node.ledger.contracts.training.store import training_rounds
from tests.bench import drill
from tests.bench.crew import Crew
from tests.bench.epoch import measure_epoch
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress

ROUNDS = 15
MLP = """
from torch import nn

def build_model(config):
    sides = (784, 2900, 2600)
    hidden = [part for pair in zip(sides, sides[1:]) for part in (nn.Linear(*pair), nn.ReLU())]
    return nn.Sequential(nn.Flatten(), *hidden, nn.Linear(sides[-1], config["outputs"]))

"""
"""Of ten million parameters; it reads digits as the shipped program does."""
POLL_S = 1.0
"""Seldom: what asks takes its time from the same cores."""
DONE_S_MAX = 400.0
UNDER_WAY = ("proposed", "preparing", "training")


async def measure_training(
    root: Path, metric: str = "round_over_training", scenario: Scenario | None = None, rounds_wanted: int = ROUNDS
) -> list[Metric]:
    """One metric of a scenario, by default of `heart`. Raises `ClusterError`, `OperatorError`."""
    scenario = scenario or read_scenario("heart")
    members = member_names(scenario, None)
    cluster = ProcessCluster(root, [org for org, _ in members])
    try:
        shares = await asyncio.to_thread(partition_rows, scenario, members, root, 0)
        await asyncio.to_thread(cluster.found, scenario.name)
        await cluster.start()
        _, file = write_job(scenario, root, seed=0)
        job = await train_federated(cluster, file, shares, rounds_wanted)
        ended = await settle(cluster, job)
    finally:
        await asyncio.to_thread(cluster.stop)
    rounds = round_seconds(await asyncio.to_thread(read_records, cluster.folder(shares[0].org), job))
    model = root / "model"
    model.write_bytes(ended.model)
    drills = await train_baseline(root, model, shares, rounds_wanted)
    wall, training = statistics.median(rounds), statistics.median(drills)
    raw = {
        "round_p50_ms": wall * 1000,
        "round_min_ms": min(rounds) * 1000,
        "round_max_ms": max(rounds) * 1000,
        "training_p50_ms": training * 1000,
        "training_max_ms": max(drills) * 1000,
    }
    return [ratio(metric, wall, training, raw)]


async def measure_round_and_epoch(root: Path) -> list[Metric]:
    """The metrics of the part `training`."""
    return [*await measure_training(root), *await measure_epoch()]


def mlp_scenario() -> Scenario:
    """The scenario `digits` with an MLP of ten million parameters."""
    digits = read_scenario("digits")
    _, _, loader = builtin_programs()["digits"].partition("def load_data(")
    imports = "from typing import Any\nimport numpy as np\nimport pyarrow.parquet\n"
    model = {"kind": "program", "source": f"{imports}{MLP}def load_data({loader}"}
    return replace(digits, recipe={**digits.recipe, "model": model})


def round_seconds(records: list[TrainingRound]) -> list[float]:
    """How long each training round took by the ledger, without preparation, the first and the last."""
    opened = [record.opened_ms for record in records if record.training_round >= 2]
    return [(later - earlier) / 1000 for earlier, later in pairwise(opened)]


async def train_federated(cluster: ProcessCluster, file: Path, shares: list[Share], rounds: int) -> Digest:
    """Train a job to its end, and return its id. Raises `ClusterError`, `OperatorError`."""
    progress(f"a job of {rounds} rounds")
    job = await propose_and_approve(cluster, file, shares, rounds, Screen(Console(quiet=True)))
    async with cluster.client(shares[0].org) as client, asyncio.timeout(DONE_S_MAX):
        while (found := (await client.jobs(job))[0])["state"] in UNDER_WAY:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)
    if found["state"] != "done":
        raise ClusterError(f"the job ended as {found['state']}: {found['reason']}")
    return Digest(job)


def read_records(folder: Path, job: Digest) -> list[TrainingRound]:
    """A job's training rounds, from a member's folder."""
    reader = SqliteReader(Folder(folder).ledger)
    try:
        return list(training_rounds(view(reader, CONTRACT), job))
    finally:
        reader.close()


async def train_baseline(root: Path, model: Path, shares: list[Share], count: int) -> list[float]:
    """Only the members' local trainings, begun together: seconds from "go" to the last one's end, for each."""
    progress("the same training without Lepton")
    arguments = [(share.org, str(model), str(share.train)) for share in shares]
    seconds = []
    async with Crew(drill.MODULE, arguments, root / "drill.log") as crew:
        await crew.gather("ready")
        for number in range(count + 1):
            since = time.monotonic()
            crew.tell({"go": number + 1})
            ended = [float(message["ended"]) for message in await crew.gather("ended")]
            seconds.append(max(ended) - since)
    return seconds[1:]
