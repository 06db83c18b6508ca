"""The table of how many seconds each test file takes in each suite. It affects only the order of the files."""

import json
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from posixpath import dirname

import pytest

from tests.tools import ROOT

TABLE = ROOT / "tests" / "durations.json"
UNKNOWN_FOLDER_S = 30.0
"""High, because starting a short file early costs nothing, and starting a long one late does."""


class Recorder:
    """A pytest plugin that replaces a suite's section of the table, unless the run stops early."""

    def __init__(self, suite: str, table: Path = TABLE) -> None:
        self._suite = suite
        self._table = table
        self._seconds: dict[str, float] = defaultdict(float)
        self._tests: set[str] = set()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[file_of(report.nodeid)] += report.duration
        self._tests.add(report.nodeid)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if not self._tests or len(self._tests) < session.testscollected:
            return
        sections = json.loads(self._table.read_text())
        sections[self._suite] = {file: round(seconds) for file, seconds in self._seconds.items()}
        # Another stage may be reading the table.
        draft = self._table.with_suffix(f".{self._suite}")
        draft.write_text(json.dumps(sections, indent=1, sort_keys=True) + "\n")
        draft.replace(self._table)


def estimate(files: Iterable[str], suite: str | None, table: Path = TABLE) -> dict[str, float]:
    """The seconds of each file in a suite. A file without an entry gets the mean of its folder."""
    recorded = _recorded(suite, table)
    by_folder = defaultdict(list)
    for file, seconds in recorded.items():
        by_folder[dirname(file)].append(seconds)
    estimates = {}
    for file in files:
        neighbours = by_folder.get(dirname(file), [UNKNOWN_FOLDER_S])
        estimates[file] = recorded.get(file, sum(neighbours) / len(neighbours))
    return estimates


def file_of(test_id: str) -> str:
    """The path in a pytest node id."""
    return test_id.partition("::")[0]


def _recorded(suite: str | None, table: Path) -> dict[str, float]:
    """The suite's section, or without one, each file's total in all sections."""
    sections = json.loads(table.read_text())
    if suite in sections:
        return sections[suite]
    totals: dict[str, float] = defaultdict(float)
    for section in sections.values():
        for file, seconds in section.items():
            totals[file] += seconds
    return totals
