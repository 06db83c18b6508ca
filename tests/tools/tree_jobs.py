"""Runs tree jobs: on whole members in this process, or on training engines in virtual time.

::

    async with tree_members(tmp_path, members=3) as network:
        job = await network.run(tree_job(rounds=5))
        model = Path(job["model_path"])  # `network.clients["m1"]` is a `node.api.Member`
"""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np

from node.api import Member
from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.engine.training.algorithms.fedavg import FedAvg
from node.learning.spec.forest_codec import encode_forest, forest_of
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.trees.boosting import sums_max
from node.learning.trees.local import train_locally
from node.learning.trees.table import open_table
from node.learning.worker import messages
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.process import Worker
from node.ledger.contracts.training import JobTerms, exact_options
from node.testing.cluster import Cluster
from tests.tools.proposals import proposal
from tests.tools.training import TrainingWorld

LABELS = {
    "binary": "late",
    "regression": {"kind": "numeric", "name": "delay"},
    "classes": {"kind": "categorical", "name": "grade", "categories": ["a", "b", "c"]},
    "two_classes": {"kind": "categorical", "name": "verdict", "categories": ["no", "yes"]},
}
COLUMNS = [
    {"kind": "numeric", "name": "x"},
    {"kind": "numeric", "name": "z"},
    {"kind": "categorical", "name": "city", "categories": ["oslo", "rome", "lima"]},
]
HEADER = "x,z,city,late,delay,grade,verdict\n"


def tree_rows(seed: int, count: int = 200) -> str:
    """The lines of a CSV file, without `HEADER`. It has a label for each task."""
    rng, lines = np.random.default_rng(seed), []
    for _ in range(count):
        x, z, city = rng.normal(), rng.normal(), rng.choice(["oslo", "rome", "lima"])
        delay = 2 * x + z * (city == "rome") + rng.normal(0, 0.5)
        grade, verdict = "abc"[int(delay > -1) + int(delay > 1)], "yes" if delay > 0 else "no"
        lines.append(f"{x:.3f},{z:.3f},{city},{int(delay > 0)},{delay:.3f},{grade},{verdict}\n")
    return "".join(lines)


def tree_recipe(task: str = "binary", *, held_out: bool = False, **model: Any) -> dict[str, Any]:
    """A small recipe for `tree_rows`."""
    settings = {"kind": "trees", "max_depth": 2, "max_bin": 8, "colsample_bytree": 1.0, **model}
    return {"label": LABELS[task], "columns": COLUMNS, "model": settings, "held_out": held_out, "seed": 0}


def tree_job(task: str = "binary", *, rounds: int = 5, held_out: bool = True, **fields: Any) -> dict[str, Any]:
    """The content of a job file for `tree_rows`."""
    recipe = tree_recipe(task, held_out=held_out)
    return {"name": "trees", "purpose": "tests", "rounds": rounds, "recipe": recipe, **fields}


def trained_locally(model: bytes, files: Sequence[Path], start: bytes | None = None) -> bytes:
    """The parameters that one process computes from these files, with a model file's preprocessing and no holdout."""
    preprocessing = read_preprocessing(open_model(model)[0])
    tables = [open_table(preprocessing.recipe, file, b"") for file in files]
    forest = None if start is None else forest_of(preprocessing, open_model(start)[1])
    return encode_forest(train_locally(preprocessing, tables, forest))


@dataclass(frozen=True)
class TreeMembers:
    """Whole members, each with a client and a file of `tree_rows`."""

    cluster: Cluster
    clients: dict[str, Member]
    files: dict[str, Path]
    scratch: Path

    async def restart(self, org: str) -> None:
        """Kill a member and start it again."""
        await self.cluster.kill(org)
        await self.cluster.restart(org)

    async def propose(self, job: Mapping[str, Any] | Path) -> str:
        """Propose a job file, or its content, as m1. Returns the job's id."""
        if not isinstance(file := job, Path):
            file = self.scratch / "tree-job.json"
            file.write_text(json.dumps(job))
        outcome = await self.clients["m1"].jobs.propose(file)
        await self.cluster.until_height(outcome.height)
        return outcome.transaction.hex()

    async def approve(self, id_: str, accept=()) -> None:
        """Approve a job at every member."""
        await asyncio.gather(
            *(client.jobs.approve(id_, self.files[org], accept=accept) for org, client in self.clients.items())
        )

    async def ended(self, id_: str) -> Any:
        """Wait until every member has seen the job end, and return it as m1 shows it."""

        def has_ended(member: Any) -> bool:
            return member.up.backend.jobs(bytes.fromhex(id_))[0]["state"] in ("done", "failed")

        await self.cluster.until(lambda: all(map(has_ended, self.cluster.running)), 120)
        return await self.clients["m1"].jobs.get(id_)

    async def run(self, job: Mapping[str, Any] | Path, accept=()) -> Any:
        """Propose and approve a job, and return it once it is done."""
        await self.approve(id_ := await self.propose(job), accept)
        details = await self.ended(id_)
        assert details["state"] == "done", details["reason"]
        return details


@asynccontextmanager
async def tree_members(scratch: Path, members: int = 3, rows: int = 400, **options: Any) -> AsyncIterator[TreeMembers]:
    """Start the members m1, m2, ... `options` are those of `Cluster`."""
    async with Cluster(members, network="memory", **options) as cluster:
        network = TreeMembers(cluster, {}, {}, scratch)
        for seed, member in enumerate(cluster.running):
            network.clients[member.org] = member.client
            network.files[member.org] = member.folder.root / "rows.csv"
            network.files[member.org].write_text(HEADER + tree_rows(seed, rows))
        yield network


class InlineLearner(ProcessLearner):
    """The real learner and worker without a process between them. It runs one job."""

    fedavg = FedAvg

    def __init__(self, org: OrgId) -> None:
        super().__init__(org, split_key=bytes(32))
        self.requests: list[str] = []
        self.on_request: Callable[[str], None] = lambda name: None
        """If it raises `LearnerError`, the worker has died and lost its caches."""
        self.tamper: Callable[[bytes], bytes] = lambda words: words
        self._replies: list[tuple[Mapping[str, Any], Sequence[bytes]]] = []
        self._worker: Worker | None = None

    async def call(self, job, request, parts, reply_type, progress=None, data=None, local=None):
        self.requests.append(request.do)
        worker, self._worker = self._worker or Worker(lambda *reply: self._replies.append(reply)), None
        self.on_request(request.do)
        worker.serve({**request.model_dump(), "data": str(data)}, list(parts))
        self._worker = worker
        header, body = self._replies.pop()
        body = [self.tamper(body[0])] if body and request.do == "contribute" else list(body)
        sizes = [len(part) for part in body]
        reply = messages.read_reply(json.dumps({**header, "parts": sizes}).encode(), sum(sizes), reply_type)
        if isinstance(reply, messages.ErrorReply):
            raise LearnerError(reply.reason)
        return reply, body

    async def close(self, job):
        self._worker = None


class TreeWorld(TrainingWorld):
    """A `TrainingWorld` with a tree job. Member `i` has `tree_rows(i)`. Mark the test `virtual_time`."""

    def __init__(
        self,
        folder: Path,
        count: int = 4,
        recipe: Mapping[str, Any] | None = None,
        *,
        exact: bool = True,
        chained: bool = False,
        **terms: Any,
    ) -> None:
        encoded = json.dumps(recipe or tree_recipe(n_estimators=4)).encode()
        sums = sums_max(JobSpec.parse(encoded).recipe)
        super().__init__(folder, count, **{"recipe": encoded, "rounds": sums, "minimum": count, **terms})
        self._options = {"exact": exact, "chained": chained}
        self.files = [member.folder / "data.csv" for member in self.members.values()]
        for seed, member in enumerate(self.members.values()):
            member.learner = InlineLearner(member.org)
            member.folder.mkdir(parents=True)
            self.files[seed].write_text(HEADER + tree_rows(seed))

    def proposal(self, terms: JobTerms, *_: Any, **__: Any) -> tuple[str, Any]:
        return proposal(terms, exact_options(terms.minimum).aggregation, **self._options)
