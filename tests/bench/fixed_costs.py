"""Parts `fixed-tutorial` and `fixed-testing`: small work, whose time is that of starting processes.

Each result is the CPU time of all processes, with daemons and workers, over that of release 0.8.0. The releases take
turns, both with cached bytecode. The tutorial is docs/tutorials/table.md without its optional `simulate`.
"""

import compileall
import re
from collections import defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path

import psutil

from tests.bench.crew import environment_for
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress
from tests.bench.whole_tables import family_cpu_s, run_python
from tests.tools import ROOT
from tests.tools.previous_release import RELEASE_0_8

_TEST = """
import lepton
with lepton.testing.Network(".", data=dict.fromkeys("abcd", "patients.csv"), timeout_s=600) as network:
    assert network.wait_for_job(network.start_job("job.toml", rounds=3))["state"] == "done"
"""


class _Shell:
    """Runs one release's commands in a folder, and adds up their CPU time by step."""

    def __init__(self, code: Path, folder: Path) -> None:
        folder.mkdir()
        self.folder = folder
        self.cpu_s: defaultdict[str, float] = defaultdict(float)
        self._environment = {"PYTHONPATH": environment_for(code)["PYTHONPATH"]}

    def python(self, step: str, *arguments: str) -> str:
        cost = run_python(self.folder, "-P", *arguments, environment=self._environment)
        self.cpu_s[step] += cost.cpu_s
        return cost.output

    def lepton(self, words: str, member: str = "lepton") -> str:
        return self.python("_".join(words.split()[:2]), "-m", "node.cli", "--dir", member, *words.split())

    def draft(self) -> None:
        self.lepton("practice data heart --out patients.csv")
        self.lepton("job new patients.csv --label disease --out job.toml")


def measure_tutorial(root: Path) -> list[Metric]:
    """`tutorial_over_0_8`."""
    return [_compare("tutorial_over_0_8", root, _tutorial)]


def measure_testing(root: Path) -> list[Metric]:
    """`test_network_over_0_8`: a process that trains three rounds on a `lepton.testing.Network` of four members."""
    return [_compare("test_network_over_0_8", root, _testing)]


def _compare(name: str, root: Path, work: Callable[[_Shell], Mapping[str, float]]) -> Metric:
    released = RELEASE_0_8.extract(root / "release", "node", "lepton")
    for package in ("node", "lepton"):
        compileall.compile_dir(ROOT / package, quiet=2)
    progress("release 0.8.0")
    before = work(_Shell(released, root / "before"))
    progress("this checkout")
    now = work(_Shell(ROOT, root / "now"))
    raw = {f"{step}_cpu_s": cpu_s for step, cpu_s in now.items()}
    raw |= {f"released_{step}_cpu_s": cpu_s for step, cpu_s in before.items()}
    return ratio(name, sum(now.values()), sum(before.values()), raw)


def _tutorial(shell: _Shell) -> Mapping[str, float]:
    shell.draft()
    shell.lepton("job check job.toml --data patients.csv")
    shell.lepton("practice start demo --data patients.csv --split-by hospital")
    try:
        members = [f"demo/{file.parent.name}" for file in sorted(shell.folder.glob("demo/*/node.toml"))]
        job = re.findall(r"\b[0-9a-f]{16}\b", shell.lepton("job propose job.toml", members[0]))[0]
        for member in members:
            shell.lepton(f"job approve {job} --data data/rows.csv --yes", member)
        shell.lepton(f"job watch {job}", members[0])
        shell.lepton(f"model predict {job} --data patients.csv --out predicted.csv", members[0])
        daemons_s = _daemons_cpu_s(shell.folder / "demo", len(members))
    finally:
        shell.lepton("practice stop demo")
    return {**shell.cpu_s, "daemons_and_workers": daemons_s}


def _testing(shell: _Shell) -> Mapping[str, float]:
    shell.draft()
    shell.python("test", "-c", _TEST)
    return {"test": shell.cpu_s["test"]}


def _daemons_cpu_s(network: Path, count: int) -> float:
    """The CPU time of the detached daemons of a practice network, with their running and finished children."""
    daemons = []
    for process in psutil.process_iter(["cmdline"]):
        words = process.info["cmdline"] or []
        if "run" in words and any(Path(word).parent == network.resolve() for word in words):
            daemons.append(process)
    if len(daemons) != count:
        raise ValueError(f"found {len(daemons)} of the {count} daemons in {network}")
    return family_cpu_s(daemons)
