"""Drills: a few seeds in which a member takes a snapshot from peers of whom some lie."""

from tests.tools.simulation import coverage
from tests.tools.simulation.checkers import require
from tests.tools.simulation.snapshots import run_snapshots

SEEDS = 24


def adversaries_serve_snapshots() -> None:
    """The true state is installed, whoever lies; adversaries are found out, and crashes go on where they were."""
    met = [run_snapshots(seed).counts for seed in range(SEEDS)]
    for name in (coverage.SNAPSHOT_FORGERY, coverage.SNAPSHOT_RESUMED):
        require(any(name in counts for counts in met), f"no seed of {SEEDS} came to {name}")


DRILLS = (adversaries_serve_snapshots,)
