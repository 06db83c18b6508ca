"""Counts what a query and a secure round cost each member, with all members in one process.

The members share one core, so with many of them time-outs add blocks and frames that separate machines would not need.
File syncs exclude SQLite's own.
"""

import argparse
import asyncio
import logging
import os
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import structlog

from node.analytics.spec.descriptive import Crosstab
from node.analytics.spec.regression import Glm, Variable
from node.core.averaging.sum import shares
from node.edge.storage.reader import SqliteReader
from node.testing.network import MemoryNetwork
from tests.tools.secure_world import secure_world
from tests.tools.study_cluster import study_cluster
from tests.tools.virtual_time import VirtualLoop

REGRESSION = Glm(
    response=Variable(column="disease"),
    terms=tuple((Variable(column=name),) for name in ("age", "score", "sex")),
    family="binomial",
)
TABLE = Crosstab(row="sex", column="disease")
COUNTED = {
    "messages": (MemoryNetwork, "deliver"),
    "fetches": (MemoryNetwork, "serve_fetch"),
    "file syncs": (os, "fsync"),
    "ledger reads": (SqliteReader, "get"),
    "hashes of shares": (shares, "leaf_hash"),
}


@contextmanager
def counting() -> Iterator[Counter[str]]:
    """Counts the calls of each function in `COUNTED`."""
    counts = Counter[str]()

    def counted(label, function):
        def call(*arguments):
            counts[label] += 1
            return function(*arguments)

        return call

    with ExitStack() as stack:
        for label, (owner, name) in COUNTED.items():
            stack.enter_context(patch.object(owner, name, counted(label, getattr(owner, name))))
        yield counts


async def regression(members: int) -> dict[str, float]:
    """A logistic regression in an exact study, from its transaction to its result."""
    async with study_cluster(members, analyst=False) as net:
        await net.propose({"disclosure": "exact"})
        for org in net.owners:
            await net.approve(org, choices={"accept_exact": True})
        height = net.cluster["m1"].height
        with counting() as counts:
            outcome = await net.run(REGRESSION)
        assert outcome["result"], outcome["message"]
        each = {label: counts[label] / members for label in ("messages", "fetches", "file syncs")}
        return {"blocks": net.cluster["m1"].height - height, **each}


async def secure_round(members: int) -> dict[str, float]:
    """One round of secure FedAvg without dropouts, in virtual time."""
    with tempfile.TemporaryDirectory() as folder, counting() as counts:
        async with secure_world(Path(folder), members, minimum=max(3, members - (members - 1) // 3)) as world:
            world.approve()
            await world.finished()
    return {"hashes of shares": counts["hashes of shares"] / members}


async def aged_table(queries: int) -> dict[str, float]:
    """The ledger reads of a crosstab at one member, in a new study and after this many further queries."""
    async with study_cluster(1, analyst=False) as net:

        async def reads() -> int:
            with counting() as counts:
                await net.run(TABLE)
            return counts["ledger reads"]

        await net.start(quota=queries + 3)
        await net.run(TABLE)
        new = await reads()
        for _ in range(queries):
            await net.run()
        return {"ledger reads when new": new, "ledger reads when aged": await reads()}


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench consortium", description=__doc__)
    parser.add_argument("--members", type=int, nargs="+", default=[4], help="the sizes to measure, from 3 to 64")
    parser.add_argument("--queries", type=int, default=20, help="the age of the study")
    arguments = parser.parse_args()
    if not all(3 <= members <= 64 for members in arguments.members) or arguments.queries < 0:
        parser.error("--members must be from 3 to 64, and --queries at least 0")
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    for members in arguments.members:
        _print(f"regression, {members} members", asyncio.run(regression(members)))
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            _print(f"secure round, {members} members", runner.run(secure_round(members)))
    _print(f"crosstab, after {arguments.queries} queries", asyncio.run(aged_table(arguments.queries)))


def _print(title: str, counts: dict[str, float]) -> None:
    for label, count in counts.items():
        print(f"{title:<32}{label:<26}{count:>9,.0f}", flush=True)
