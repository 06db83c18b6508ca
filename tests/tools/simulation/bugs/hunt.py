"""Puts each deliberate bug into a copy of the package `node`, and runs the simulator against it in a new process.

It runs until something breaks or all seeds are done. The unchanged package is tried first: if the simulator finds a
fault there, the search proves nothing.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import node
from tests.tools import ROOT
from tests.tools.simulation.bugs.catalogue import BUGS, Bug

CAUGHT_SHARE_MIN = 0.95
HUNT_S_MAX = 600
"""A run that does not end by itself is broken too: an endless loop is caught."""
_PROGRAM = "from tests.tools.simulation.bugs.probe import main; main()"


@dataclass(frozen=True, slots=True)
class Caught:
    """What became of one bug."""

    bug: Bug
    reason: str | None
    """What the simulator said of it; None when it noticed nothing."""


def hunt_all(
    seeds: int, jobs: int, tell: Callable[[Caught], None] | None = None, bugs: Sequence[Bug] = BUGS
) -> list[Caught]:
    """Hunt each bug with the drills and `seeds` seeds. Raises `AssertionError` where the unchanged package fails."""
    reason = _probe(Path(node.__file__).parent.parent, seeds)
    assert reason is None, f"the package without any seeded bug fails: {reason}"
    results = []
    with ThreadPoolExecutor(jobs) as pool:
        for caught in pool.map(lambda bug: hunt(bug, seeds), bugs):
            results.append(caught)
            if tell is not None:
                tell(caught)
    return results


def occurrences(bug: Bug) -> int:
    """How often the bug's text stands in the package's source; exactly once, or the list is out of date."""
    return (Path(node.__file__).parent / bug.path).read_text().count(bug.text)


def hunt(bug: Bug, seeds: int) -> Caught:
    """Run the drills and `seeds` seeds against a copy of the package that has this bug."""
    with tempfile.TemporaryDirectory(prefix="lepton-bug-") as folder:
        root = Path(folder)
        package = Path(node.__file__).parent
        # With the compiled files: all but the changed one stay valid, which saves most of a start.
        shutil.copytree(package, root / "node", copy_function=shutil.copy2)
        source = root / "node" / bug.path
        text = source.read_text()
        assert text.count(bug.text) == 1, (
            f"the text of '{bug.name}' is no longer in {bug.path}: bring the list up to date"
        )
        source.write_text(text.replace(bug.text, bug.instead))
        return Caught(bug, _probe(root, seeds))


def _probe(root: Path, seeds: int) -> str | None:
    """What the simulator says of the package `node` in `root`; None when all is well."""
    path = os.pathsep.join((str(root), str(ROOT)))
    environment = {**os.environ, "PYTHONPATH": path, "PYTHONSAFEPATH": "1"}
    try:
        done = subprocess.run(
            [sys.executable, "-c", _PROGRAM, str(seeds)],
            cwd=root,
            env=environment,
            capture_output=True,
            text=True,
            timeout=HUNT_S_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return f"no end within {HUNT_S_MAX} s"
    if done.returncode == 0:
        return None
    return next(iter(_last_lines(done.stdout + done.stderr)), f"exit code {done.returncode}")


def _last_lines(text: str) -> Iterator[str]:
    return (line.strip() for line in reversed(text.splitlines()) if line.strip())
