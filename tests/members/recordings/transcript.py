"""Runs commands against real members, and compares what they print and write with a recording."""

import asyncio
import hashlib
import io
import json
import os
import re
import shlex
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, redirect_stderr, redirect_stdout
from pathlib import Path

import pytest

from node.api import Member
from node.cli.basics import console
from node.cli.main import main
from node.testing.cluster import Cluster

HERE = Path(__file__).parent
RECORD_VARIABLE = "LEPTON_RECORD"
"""If set, the tests write their recordings instead of comparing them."""
WIDTH = 2000
"""Wide enough that no table wraps, however long the temporary paths are."""
VARYING = (
    (r"± [\d.]+", "± <error>"),
    (r"(time per round\W+|rows, in )[\d.,]+ s", r"\1<time>"),
    (r"(?<=│ )\d{4}-\d\d-\d\d \d\d:\d\d(?= )", "<date>"),
    (r"(created_ms: )\d+", r"\1<time>"),
    (r"(│ device\W+)\w+", r"\1<device>"),
)
"""Bootstrapped standard errors, durations, dates and hardware."""


def rows_of(member: int) -> str:
    """A table whose first four fifths have 256 rows, and a `dose` with mean 0 and variance 1.

    The first full-batch step from a zero model then has only sums of small powers of two, which are exact in any order.
    """
    lines = ["day,dose,smokes,city,ill"]
    for day in range(320):
        high, smokes, south = day & 1, day >> 1 & 1, day >> 2 & 1
        ill = (day >> 3) % 8 < 1 + 3 * high + 2 * smokes + south * member
        lines.append(f"{day},{2 * high - 1},{str(bool(smokes)).lower()},{('north', 'south')[south]},{int(ill)}")
    return "\n".join(lines) + "\n"


class Transcript:
    """A shell session in a folder with the files of `inputs/`."""

    def __init__(self, cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
        self.cluster = cluster
        self.job = ""
        self._monkeypatch = monkeypatch
        self._parts: list[str] = []
        self._names = {str(member.folder.root): f"<{org}>" for org, member in cluster.members.items()}
        self._names[os.getcwd()] = "<cwd>"

    def add(self, title: str, text: str) -> None:
        """Record a step."""
        self._parts.append(f"$ {title}\n{text.strip()}\n")

    def hide(self, value: str, name: str) -> None:
        """Replace a value that differs between runs or machines, and its abbreviations if it is a digest."""
        lengths = (64, 16, 12, 8) if re.fullmatch("[0-9a-f]{64}", value) else (len(value),)
        self._names |= {value[:length]: f"<{name}>" for length in lengths}

    async def run(self, *lines: str) -> None:
        """Run and record commands as m1. JOB stands for the job's id."""
        for line in lines:
            printed = await self._output(line)
            self.add(f"lepton {line}", _rounded_json(printed) if line.endswith("--json") else printed)

    async def tail(self, line: str, count: int) -> None:
        """Run a command, and record its last lines and its exit code."""
        printed, mark, code = (await self._output(line)).partition("[exit code")
        self.add(f"lepton {line} | tail -n {count}", "\n".join([*printed.splitlines()[-count:], mark + code]))

    def cat(self, name: str) -> None:
        """Record a text file."""
        self.add(f"cat {name}", Path(name).read_text())

    def sha256sum(self, name: str | Path) -> None:
        """Record a file's digest."""
        self.add(f"sha256sum {name}", hashlib.sha256(Path(name).read_bytes()).hexdigest())

    def client(self, org: str = "m1") -> Member:
        """A member's Python client."""
        return Member(self.cluster[org].folder.root)

    def compare(self, name: str) -> None:
        """Check the transcript against `expected/NAME.txt`."""
        text = "\n".join(self._parts)
        for value in sorted(self._names, key=len, reverse=True):
            text = text.replace(value, self._names[value])
        for pattern, replacement in VARYING:
            text = re.sub(pattern, replacement, text)
        text = "".join(_without_layout(line) for line in text.splitlines())
        path = HERE / "expected" / f"{name}.txt"
        if os.environ.get(RECORD_VARIABLE):
            path.write_text(text)
        assert text.splitlines() == path.read_text().splitlines()

    async def _output(self, line: str) -> str:
        words = ["lepton", *shlex.split(line.replace("JOB", self.job))]
        self._monkeypatch.setenv("LEPTON_DIR", str(self.cluster["m1"].folder.root))
        self._monkeypatch.setattr(sys, "argv", words)
        return await asyncio.to_thread(_run_main)


@asynccontextmanager
async def transcript(members: int, request: pytest.FixtureRequest) -> AsyncIterator[Transcript]:
    """Start the members m1, m2, ..., each with an `own.csv`, and work in a temporary folder."""
    folder, monkeypatch = request.getfixturevalue("tmp_path"), request.getfixturevalue("monkeypatch")
    # Commands say whether a program runs in a sandbox, which not every machine has.
    monkeypatch.setenv("PATH", str(request.getfixturevalue("path_without_bubblewrap")))
    shutil.copytree(HERE / "inputs", folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "rows.csv").write_text(rows_of(0))
    monkeypatch.chdir(folder)
    monkeypatch.setattr(console, "width", WIDTH)
    cluster = Cluster(members, network="memory", settings={"learning": {"unconfined": True}})
    async with cluster, AsyncExitStack() as stack:
        for number, member in enumerate(cluster.running):
            (member.folder.root / "own.csv").write_text(rows_of(number))
            await stack.enter_async_context(member.serving())
        yield Transcript(cluster, monkeypatch)


def _run_main() -> str:
    printed = io.StringIO()
    with redirect_stdout(printed), redirect_stderr(printed), pytest.raises(SystemExit) as ended:
        main()
    return printed.getvalue() + (f"[exit code {ended.value.code}]" if ended.value.code else "")


def _rounded_json(text: str) -> str:
    """One line for each key. Metrics are rounded, because their last digits depend on the CPU."""
    document = json.loads(text, parse_float=lambda number: float(f"{float(number):.4g}"))
    return "\n".join(f"{key}: {json.dumps(value)}" for key, value in document.items())


def _without_layout(line: str) -> str:
    """Drop progress bars, and a table's rules and padding, which depend on the lengths of paths."""
    if re.search("[━─]{3}", line):
        return ""
    if line.endswith(" ") or re.search("[│┃]", line):
        line = " ".join(re.sub("[│┃]", "|", line).split())
    return f"{line}\n"
