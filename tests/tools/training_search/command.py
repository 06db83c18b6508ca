"""The command line of `scripts/search training`."""

import argparse
import tempfile
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from tests.tools.chained_jobs.bugs import BUGS as MEMBER_BUGS
from tests.tools.chained_jobs.run import run as run_members
from tests.tools.chained_jobs.scenario import draw as draw_members
from tests.tools.chained_sums import bugs as chained_bugs
from tests.tools.chained_sums import search as chained_search
from tests.tools.training_search.bugs import BUGS
from tests.tools.training_search.oracles import Violation
from tests.tools.training_search.run import run
from tests.tools.training_search.scenario import draw


@dataclass(frozen=True, slots=True)
class _Search:
    run: Callable[[int], Counter[str]]
    bugs: Mapping[str, Callable[[], AbstractContextManager[Any]]]


def _run_scenario(run: Callable[[Any, Path], Counter[str]], draw: Callable[[int], Any], seed: int) -> Counter[str]:
    with tempfile.TemporaryDirectory(prefix="lepton-sim-") as folder:
        try:
            return run(draw(seed), Path(folder))
        except Violation as violation:
            raise Violation(f"{violation}\n  {draw(seed)}") from violation


SEARCHES = {
    "jobs": _Search(partial(_run_scenario, run, draw), BUGS),
    "chained": _Search(chained_search.run, chained_bugs.BUGS),
    "sealed": _Search(chained_search.run_sealed, chained_bugs.SEALED_BUGS),
    "members": _Search(partial(_run_scenario, run_members, draw_members), MEMBER_BUGS),
}


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="scripts/search training", description="Inject faults into training jobs and chained sums."
    )
    parser.add_argument("--seeds", type=int, default=200, help="how many seeds to run (default: 200)")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--bugs", action="store_true", help="break each of several rules, and expect a violation")
    parser.add_argument(
        "--only",
        choices=SEARCHES,
        help="jobs: the ledger's rounds; chained, sealed: the core of those sums; members: whole queries and tree jobs",
    )
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    status = 0
    for name in [options.only] if options.only else SEARCHES:
        print(f"{name}:", flush=True)
        status |= (_find_bugs if options.bugs else _search)(SEARCHES[name], seeds)
    return status


def _search(search: _Search, seeds: range) -> int:
    reached: Counter[str] = Counter()
    failures = 0
    for seed in seeds:
        try:
            reached += search.run(seed)
        except Violation as violation:
            failures += 1
            print(f"seed {seed}: {violation}", flush=True)
    for situation, count in sorted(reached.items()):
        print(f"{count:6}  {situation}")
    print(f"{len(seeds)} seeds, {failures} failed")
    return int(failures > 0)


def _find_bugs(search: _Search, seeds: range) -> int:
    missed = 0
    for name, bug in search.bugs.items():
        with bug():
            found = _first_violation(search, seeds)
        missed += found is None
        print(f"{name}: {found or 'NOT FOUND'}", flush=True)
    return int(missed > 0)


def _first_violation(search: _Search, seeds: range) -> str | None:
    for seed in seeds:
        try:
            search.run(seed)
        except Violation as violation:
            return f"seed {seed}: {str(violation).splitlines()[0][:100]}"
    return None
