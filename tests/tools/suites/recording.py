"""The pytest plugins of `--record-durations`. Each worker measures CPU time, and the main process adds it up."""

import shlex
import sys
import time
import timeit
from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from statistics import fmean

import execnet
import psutil
import pytest

from tests.tools.suites import durations, reaper

REFERENCE_WORK_S = 0.005
"""The mean of `time_fixed_work` on the slow machine for which the budgets are set, while both cores are busy."""


def time_fixed_work() -> float:
    """The CPU seconds of a fixed piece of work, which show how fast this machine is."""
    # The first repetitions find cold caches.
    return min(timeit.repeat(_fixed_work, timer=time.thread_time, number=1, repeat=5))


def _fixed_work() -> None:
    sorted(str(number * number) for number in range(10_000))


def tree_cpu_s() -> float:
    """The CPU seconds of this worker and of all that it has started, whether still running or not."""
    root = psutil.Process().parent()
    total = 0.0
    for process in (root, *root.children(recursive=True)):
        with suppress(psutil.Error):
            times = process.cpu_times()
            total += times.user + times.system + times.children_user + times.children_system
    return total


class Meter:
    """In a worker: adds the CPU time to the last report of each stretch of tests with the same file and section."""

    def __init__(self, section_of: Callable[[pytest.Item], str]) -> None:
        self._section_of = section_of
        self._counted_s = 0.0
        self._ends_stretch = False

    def pytest_collection_finish(self) -> None:
        self._counted_s = tree_cpu_s()

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> None:
        self._ends_stretch = nextitem is None or self._entry(item) != self._entry(nextitem)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        if report.when == "teardown" and self._ends_stretch:
            # A process that exits during the scan can be missed once, so the total may seem to fall.
            total_s = max(tree_cpu_s(), self._counted_s)
            report.measurement = (*self._entry(item), total_s - self._counted_s, time_fixed_work())
            self._counted_s = total_s
        return report

    def _entry(self, item: pytest.Item) -> tuple[str, str]:
        return self._section_of(item), durations.file_of(item.nodeid)


class Recorder:
    """In the main process: updates the entries of the files that ran, unless the run stops early."""

    def __init__(self, sections: Sequence[str]) -> None:
        self._sections = sections
        self._cpu_s: dict[tuple[str, str], float] = defaultdict(float)
        self._fixed_work_s: list[float] = []
        self._finished = 0

    def pytest_xdist_setupnodes(self, specs: Sequence[execnet.XSpec]) -> None:
        for spec in specs:
            spec.python = shlex.join([sys.executable, "-P", reaper.__file__])

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "teardown":
            self._finished += 1
        if hasattr(report, "measurement"):
            section, file, cpu_s, fixed_work_s = report.measurement
            self._cpu_s[section, file] += cpu_s
            self._fixed_work_s.append(fixed_work_s)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if not self._cpu_s or self._finished < session.testscollected:
            return
        # Virtual cores can alternate between two speeds. The median would jump from one to the other.
        speed = REFERENCE_WORK_S / fmean(self._fixed_work_s)
        durations.update(self._sections, {entry: cpu_s * speed for entry, cpu_s in self._cpu_s.items()})
