"""The pytest plugin that runs the tests of the chosen tiers, the longest files first."""

import math
import os
from pathlib import Path

import pytest

from tests.tools import ROOT
from tests.tools.suites import durations
from tests.tools.suites.failures import FailurePrinter
from tests.tools.suites.progress import Progress
from tests.tools.suites.table import PLAIN, SETUPS, default_tier
from tests.tools.suites.tiers import CI, TIERS, tier_of_test, tiers_of_file, up_to

_PASSED_BEFORE = pytest.StashKey[frozenset[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tiers", default=",".join(up_to(CI)), help="the tiers whose tests run, separated by commas")
    parser.addoption("--setup", default=PLAIN.name, choices=SETUPS, help="the setup that scripts/test has prepared")
    parser.addoption("--progress", type=Path, help="leave out the tests that this file lists, and add those that pass")
    parser.addoption("--record-durations", action="store_true", help="update tests/durations.json")


def pytest_configure(config: pytest.Config) -> None:
    if unknown := set(_tiers(config)) - set(TIERS):
        raise pytest.UsageError(f"There is no tier {', '.join(unknown)}. The tiers are {', '.join(TIERS)}.")
    if config.getoption("record_durations"):
        _register_recording(config)
    if _is_worker(config):
        config.stash[_PASSED_BEFORE] = config.workerinput.get("passed_before", frozenset())
        return
    config.pluginmanager.register(FailurePrinter(config))
    if file := config.getoption("progress"):
        progress = Progress(file)
        config.pluginmanager.register(progress)
        config.stash[_PASSED_BEFORE] = progress.passed_before


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Don't import files that have no test in the chosen tiers. Pytest still collects them when they are named."""
    if not collection_path.match("test_*.py"):
        return None
    file = os.path.relpath(collection_path, ROOT)
    if tiers_of_file(collection_path, default_tier(file)).isdisjoint(_tiers(config)):
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    _check_markers(items)
    tiers = _tiers(config)
    passed_before = config.stash.get(_PASSED_BEFORE, frozenset())
    selected = []
    deselected = []
    for item in items:
        if tier_of(item) in tiers and item.nodeid not in passed_before:
            selected.append(item)
        else:
            deselected.append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
    if _is_worker(config):
        # The workers take files in this order. A long file at the end would leave the other cores idle.
        seconds = durations.seconds_by_file(_sections(config))
        items.sort(key=lambda item: -seconds.get(durations.file_of(item.nodeid), math.inf))


def pytest_terminal_summary(terminalreporter, exitstatus: int, config: pytest.Config) -> None:
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and _tiers(config) == up_to(CI):
        terminalreporter.write_line("To include the tests of the release tier, run scripts/test with --suite release.")


def tier_of(item: pytest.Item) -> str:
    """The first tier that runs a test."""
    return tier_of_test(item, default_tier(durations.file_of(item.nodeid)))


def _check_markers(items: list[pytest.Item]) -> None:
    """Fail if a test's tier is not in its file's text, because a run of that tier could then skip the file."""
    visible: dict[str, set[str]] = {}
    for item in items:
        file = durations.file_of(item.nodeid)
        if file not in visible:
            visible[file] = tiers_of_file(item.path, default_tier(file))
        if tier_of(item) not in visible[file]:
            raise pytest.UsageError(
                f'{item.nodeid} has the tier {tier_of(item)!r}. Write pytest.mark.tier("NAME") in the file itself, '
                f"with one of {', '.join(TIERS)}."
            )


def _register_recording(config: pytest.Config) -> None:
    # Imported here, because other runs don't need psutil and execnet this early.
    from tests.tools.suites.recording import Meter, Recorder

    setup = SETUPS[config.getoption("setup")]
    if _is_worker(config):
        config.pluginmanager.register(Meter(lambda item: setup.name if setup.repeats else tier_of(item)))
        return
    filters = ("keyword", "markexpr", "deselect", "lf")
    is_filtered = any(config.getoption(name) for name in filters) or any("::" in path for path in config.args)
    progress = config.getoption("progress")
    if is_filtered or (progress and progress.exists()) or not config.getoption("numprocesses"):
        raise pytest.UsageError("--record-durations measures whole files in workers. Run scripts/test with paths only.")
    config.pluginmanager.register(Recorder(_sections(config)))


def _tiers(config: pytest.Config) -> tuple[str, ...]:
    return tuple(config.getoption("tiers").split(","))


def _sections(config: pytest.Config) -> tuple[str, ...]:
    """The sections of the record that describe this run."""
    setup = SETUPS[config.getoption("setup")]
    if setup.repeats:
        return (setup.name,)
    return _tiers(config)


def _is_worker(config: pytest.Config) -> bool:
    return hasattr(config, "workerinput")
