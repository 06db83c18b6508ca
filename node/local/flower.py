"""Turns a Flower app into a scenario, for `lepton spawn --flower`."""

import shutil
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from rich.console import Console

from node.app.jobs.flower import draft_flower
from node.local.plan import Scenario, read_scenario
from node.local.processes import ClusterError
from node.local.screen import print_line

MEMBERS: Final = 4


@contextmanager
def flower_scenario(app: Path, data: Sequence[Path], count: int | None) -> Iterator[Scenario]:
    """Draft the app's job in a temporary folder. `data` has one path for all members, one for each, or none."""
    if missing := [path for path in data if not path.exists()]:
        raise ClusterError(f"{missing[0]} does not exist")
    count = count or (len(data) if len(data) > 1 else MEMBERS)
    if len(data) not in (0, 1, count):
        raise ClusterError(f"give --data once for all {count} members, or once for each")
    with tempfile.TemporaryDirectory(prefix="lepton-flower-") as scratch:
        folder, console = Path(scratch), Console()
        # For an app that generates its data. An empty folder cannot be approved.
        (folder / "no-data").mkdir()
        (folder / "no-data" / "README.txt").write_text("lepton spawn was started without --data.\n")
        paths = [str(path.resolve()) for path in data] or ["no-data"]
        draft = draft_flower(app, folder / "job.toml", data=folder / paths[0], members=count)
        print_line(console, "\n  ".join(["Differences from Flower:", *draft.differences]))
        # The order of the names is that of the partitions.
        files = {f"member-{at:0{len(str(count - 1))}}": paths[at % len(paths)] for at in range(count)}
        yield replace(read_scenario(scratch), name=app.resolve().name, files=files, has_baselines=False)


def keep_flower_files(scenario: Scenario, root: Path) -> Scenario:
    """Copy the draft into the network's folder, which outlives the command."""
    return replace(scenario, folder=shutil.copytree(scenario.folder, root / "flower"))
