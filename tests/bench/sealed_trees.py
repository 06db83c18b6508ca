"""Estimates how fast a tree job would be with sealed sums, beside the same job as the product runs it.

Four training engines run in one process. A job's time is the virtual time of its links plus one member's share of the
CPU time, as if each had its own core. Bandwidth is unlimited, and the journal is in memory, so a seal costs no sync.
"""

import argparse
import tempfile
import time
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from unittest.mock import patch

import numpy as np

from node.core.averaging import chained
from node.core.averaging.chained import Chain
from node.learning.spec.modelfile import open_model
from node.ledger.contracts.training import JobState
from tests.tools.tree_jobs import TreeWorld
from tests.tools.virtual_time import VirtualLoop, run_virtually

MEMBERS = 4
COLUMNS = tuple(f"x{at}" for at in range(14))
WAIT_S = 3_600


@dataclass(frozen=True, slots=True)
class Timing:
    """The milliseconds of one sum, and the job's result."""

    links_ms: float
    cpu_ms: float
    parameters: bytes

    @property
    def total_ms(self) -> float:
        return self.links_ms + self.cpu_ms


def time_job(rows: int, trees: int, round_trip_ms: float, *, is_sealed: bool) -> Timing:
    """Run one job with the default tree settings, and `rows` rows at each member."""
    sealing = patch.object(chained, "Chain", _SealedChain) if is_sealed else nullcontext()
    with tempfile.TemporaryDirectory() as folder, sealing:
        return run_virtually(partial(_run, Path(folder), rows, trees, round_trip_ms))


class _SealedChain(Chain):
    def __init__(self, setup, *arguments):
        super().__init__(replace(setup, seal_secret=setup.org.encode()), *arguments)


async def _run(folder: Path, rows: int, trees: int, round_trip_ms: float, loop: VirtualLoop) -> Timing:
    columns = [{"kind": "numeric", "name": name, "range": [-9, 9]} for name in COLUMNS]
    model = {"kind": "trees", "n_estimators": trees}
    recipe = {"columns": columns, "label": "y", "model": model, "held_out": False, "seed": 0}
    world = TreeWorld(folder, MEMBERS, recipe, chained=True)
    world.delay = lambda org: round_trip_ms / 2_000
    for seed, file in enumerate(world.files):
        _write_table(file, seed, rows)
    async with world:
        world.approve()
        await world.until(lambda job: job.state is JobState.TRAINING, WAIT_S)
        started_s = loop.time()
        started_cpu_s = time.process_time()
        await world.until(lambda job: not job.active, WAIT_S)
        links_s = loop.time() - started_s
        cpu_s = (time.process_time() - started_cpu_s) / MEMBERS
        parameters = open_model(await world.finished())[1]
    return Timing(1_000 * links_s / world.job.sums, 1_000 * cpu_s / world.job.sums, parameters)


def _write_table(path: Path, seed: int, rows: int) -> None:
    random = np.random.default_rng(seed)
    x = random.standard_normal((rows, len(COLUMNS)))
    logits = x @ np.linspace(-1, 1, len(COLUMNS)) + x[:, 0] * x[:, 1]
    table = np.column_stack([x, random.logistic(size=rows) < logits])
    np.savetxt(path, table, fmt="%.4g", delimiter=",", header=",".join([*COLUMNS, "y"]), comments="")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/bench sealed-trees", description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000, help="at each member (default: 10000)")
    parser.add_argument("--trees", type=int, default=30, help="(default: 30)")
    parser.add_argument("--round-trips", type=float, nargs="+", default=[2, 20, 100], metavar="MS")
    options = parser.parse_args()
    if options.rows < 100 or options.trees < 1 or min(options.round_trips) < 0:
        parser.error("--rows must be at least 100, --trees at least 1, and --round-trips at least 0")
    # The first job pays for the imports.
    time_job(100, 1, 0, is_sealed=True)
    print("round trip   unsealed sum (links + CPU)   sealed sum (links + CPU)   sealed speed / unsealed")
    for round_trip_ms in options.round_trips:
        plain = time_job(options.rows, options.trees, round_trip_ms, is_sealed=False)
        sealed = time_job(options.rows, options.trees, round_trip_ms, is_sealed=True)
        assert sealed.parameters == plain.parameters, "sealing changed the trees"
        times = "".join(f"{each.links_ms:>18.1f} + {each.cpu_ms:5.1f} ms" for each in (plain, sealed))
        print(f"{round_trip_ms:>7g} ms{times}{plain.total_ms / sealed.total_ms:>24.2f}", flush=True)
