"""Part `startup`: the CPU time of the commands that are typed most often, over that of `import typer, rich`.

Each command is a new process, and asks a running daemon, whose own CPU time is not counted. The commands and the
baseline take turns, so that a change in the machine's load affects all alike. A first turn, which is not counted, fills
a bytecode cache, as an installation does.
"""

import asyncio
import os
import statistics
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from node.app.practice.processes import ProcessCluster
from tests.bench.metrics import Metric, ratio

TURNS = 15
COMMANDS = {
    "help_over_imports": ("--help",),
    "status_over_imports": ("status",),
}
_ORGS = ("member-1", "member-2")


async def measure_startup(root: Path) -> list[Metric]:
    """For each of `COMMANDS`, its median CPU time over the baseline's. Raises `ClusterError`."""
    cluster = ProcessCluster(root, _ORGS)
    try:
        await asyncio.to_thread(cluster.found, "bench")
        await cluster.start()
        return await asyncio.to_thread(_measure, cluster.folder(_ORGS[0]), root / "bytecode")
    finally:
        await asyncio.to_thread(cluster.stop)


def _measure(member: Path, bytecode: Path) -> list[Metric]:
    environment = {**os.environ, "PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(bytecode)}
    runs = {name: ("-m", "node.cli", "--dir", str(member), *words) for name, words in COMMANDS.items()}
    runs["baseline"] = ("-c", "import typer, rich")
    turns = [{name: _cpu_s(arguments, environment) for name, arguments in runs.items()} for _ in range(1 + TURNS)]
    cpu_s = {name: statistics.median(turn[name] for turn in turns[1:]) for name in runs}
    baseline_s = cpu_s["baseline"]
    return [
        ratio(name, cpu_s[name], baseline_s, {"command_cpu_s": cpu_s[name], "imports_cpu_s": baseline_s})
        for name in COMMANDS
    ]


def _cpu_s(arguments: Sequence[str], environment: Mapping[str, str]) -> float:
    with subprocess.Popen([sys.executable, "-P", *arguments], stdout=subprocess.DEVNULL, env=environment) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise ValueError(f"python {' '.join(arguments)} failed")
    return usage.ru_utime + usage.ru_stime
