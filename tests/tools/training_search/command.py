"""The command line of `scripts/sim-training`."""

import argparse
import tempfile
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

from tests.tools.training_search.bugs import BUGS
from tests.tools.training_search.oracles import Violation
from tests.tools.training_search.run import run
from tests.tools.training_search.scenario import draw


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(description="Inject faults into secure, robust, private and exact training jobs.")
    parser.add_argument("--seeds", type=int, default=200, help="how many seeds to run (default: 200)")
    parser.add_argument("--first", type=int, default=0, help="the first seed (default: 0)")
    parser.add_argument("--bugs", action="store_true", help="break each of several rules, and expect a violation")
    options = parser.parse_args()
    seeds = range(options.first, options.first + options.seeds)
    return _find_bugs(seeds) if options.bugs else _search(seeds)


def _search(seeds: range) -> int:
    reached: Counter[str] = Counter()
    failures = 0
    for seed in seeds:
        try:
            reached += _run(seed)
        except Violation as violation:
            failures += 1
            print(f"seed {seed}: {violation}\n  {draw(seed)}", flush=True)
    for situation, count in sorted(reached.items()):
        print(f"{count:6}  {situation}")
    print(f"{len(seeds)} seeds, {failures} failed")
    return int(failures > 0)


def _find_bugs(seeds: range) -> int:
    missed = 0
    for name, bug in BUGS.items():
        with bug():
            found = _first_violation(seeds)
        missed += found is None
        print(f"{name}: {found or 'NOT FOUND'}", flush=True)
    return int(missed > 0)


def _first_violation(seeds: Iterable[int]) -> str | None:
    for seed in seeds:
        try:
            _run(seed)
        except Violation as violation:
            return f"seed {seed}: {str(violation)[:100]}"
    return None


def _run(seed: int) -> Counter[str]:
    with tempfile.TemporaryDirectory(prefix="lepton-sim-") as folder:
        return run(draw(seed), Path(folder))
