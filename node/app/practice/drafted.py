"""Turns the draft of a program with its own loop into a scenario."""

import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.app.practice.plan import Scenario, read_scenario
from node.app.practice.processes import ClusterError
from node.learning.data.placeholder_data import write_placeholder_data

MEMBERS: Final = 4

Drafter = Callable[[Path, Path, int], None]
"""Writes a draft, given the job file's path, the first member's data and the number of members."""


@contextmanager
def drafted_scenario(name: str, draft: Drafter, data: Sequence[Path], count: int | None) -> Iterator[Scenario]:
    """Draft a job in a temporary folder. `data` has one path for all members, one for each, or none."""
    if missing := [path for path in data if not path.exists()]:
        raise ClusterError(f"{missing[0]} does not exist")
    count = count or (len(data) if len(data) > 1 else MEMBERS)
    if len(data) not in (0, 1, count):
        raise ClusterError(f"give --data once for all {count} members, or once for each")
    with tempfile.TemporaryDirectory(prefix="lepton-draft-") as scratch:
        folder = Path(scratch)
        placeholder = write_placeholder_data(folder, "spawn")
        paths = [str(path.resolve()) for path in data] or [placeholder.name]
        draft(folder / "job.toml", folder / paths[0], count)
        # The order of the names is that of the partitions.
        files = {f"member-{at:0{len(str(count - 1))}}": paths[at % len(paths)] for at in range(count)}
        yield replace(read_scenario(scratch), name=name, files=files, has_baselines=False)


def keep_draft(scenario: Scenario, folder: Path) -> Scenario:
    """Copy the draft to a new folder that outlives the command."""
    return replace(scenario, folder=shutil.copytree(scenario.folder, folder, symlinks=True))
