"""Notes which tests have passed, so that an interrupted run can be resumed."""

from pathlib import Path

import pytest


class Progress:
    """A pytest plugin that appends the id of each test that passes, or is skipped, to a file."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._file.parent.mkdir(parents=True, exist_ok=True)
        self._file.touch()
        self.passed_before = frozenset(file.read_text().splitlines())
        self._failed: set[str] = set()

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node) -> None:
        # A worker that replaces a crashed one must leave out the same tests as the others.
        node.workerinput["passed_before"] = self.passed_before

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._failed.add(report.nodeid)
        if report.when == "teardown" and report.nodeid not in self._failed:
            with self._file.open("a") as file:
                print(report.nodeid, file=file)
