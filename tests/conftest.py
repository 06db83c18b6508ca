"""Process-wide settings for all tests."""

import os
import signal
import sys
from pathlib import Path

import pytest
import structlog
from hypothesis import HealthCheck, settings

from node.base.collector import permanent_imports
from tests.tools import ROOT, cheap_keys
from tests.tools.forking.client import FORK_SCRIPTS_VARIABLE, FORK_TASKS_VARIABLE, LAUNCHER
from tests.tools.suites import durations
from tests.tools.suites.failures import FailurePrinter
from tests.tools.suites.table import OWNERS, is_unit_test, owner_of

# The pytest processes share the cores, and OpenMP's threads spin while they wait for each other.
os.environ.setdefault("OMP_NUM_THREADS", "1")
cheap_keys.install()
LAUNCHER.install()

# Both checks measure wall-clock time, so they fail on a loaded machine.
settings.register_profile("lepton", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("lepton")

# A suite in the background is started to ignore Ctrl-C, and what its tests start and then interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

DEVICES = ("cuda", "mps")

# These need their suite's environment. Pytest still collects them when they are named.
collect_ignore = [str(ROOT / path) for path in OWNERS]


def pytest_addoption(parser):
    parser.addoption("--device", choices=DEVICES, help="run the tests on a simulated GPU, except those marked cpu_only")
    parser.addoption("--long", action="store_true", help="run the tests marked long, instead of the others")
    parser.addoption(
        "--durations-of", metavar="SUITE", help="the section of tests/durations.json that orders the files"
    )
    parser.addoption("--record-durations", action="store_true", help="replace that section with this run's durations")


def pytest_configure(config):
    if hasattr(config, "workerinput"):
        return
    config.pluginmanager.register(FailurePrinter(config))
    if config.getoption("record_durations"):
        suite = config.getoption("durations_of")
        if suite is None:
            raise pytest.UsageError("--record-durations needs a whole suite: use scripts/test without selecting tests")
        config.pluginmanager.register(durations.Recorder(suite))


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    # Otherwise every full garbage collection walks all imported modules and collected tests.
    with permanent_imports(), pytest.MonkeyPatch.context() as patch:
        # Rewriting the assertions takes longer than the rest of the collection, so always cache the result.
        patch.setattr(sys, "dont_write_bytecode", False)
        return (yield)


def pytest_itemcollected(item):
    if is_unit_test(durations.file_of(item.nodeid)) and item.get_closest_marker("slow") is None:
        item.add_marker("smoke")


def pytest_collection_modifyitems(config, items):
    selected, deselected = [], []
    for item in items:
        is_long = item.get_closest_marker("long") is not None
        (selected if is_long == config.getoption("long") else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected
    if hasattr(config, "workerinput"):
        # The workers take files in this order. A long file at the end would leave the other cores idle.
        files = {durations.file_of(item.nodeid) for item in items}
        seconds = durations.estimate(files, config.getoption("durations_of"))
        items.sort(key=lambda item: -seconds[durations.file_of(item.nodeid)])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    owner = owner_of(durations.file_of(item.nodeid))
    may_fork = owner is None or owner.forks
    LAUNCHER.is_enabled = sys.platform == "linux" and may_fork and item.get_closest_marker("real_exec") is None


def pytest_runtest_teardown():
    # With the daemon's configuration, loggers cache their processors, and `capture_logs` then misses their lines.
    structlog.reset_defaults()


@pytest.fixture(scope="session")
def path_without_bubblewrap(tmp_path_factory):
    """A folder with links to every command on the PATH but `bwrap`."""
    folder = tmp_path_factory.mktemp("bin")
    commands = {path.name: path for entry in reversed(os.get_exec_path()) for path in Path(entry).absolute().glob("*")}
    for name in commands.keys() - {"bwrap"}:
        (folder / name).symlink_to(commands[name])
    return folder


@pytest.fixture(scope="module")
def postgres_server():
    """A private PostgreSQL server. Without PostgreSQL, the test is skipped, except in continuous integration."""
    from tests.tools.postgres import NOT_INSTALLED, REQUIRED_VARIABLE, programs, running_postgres

    if programs() is None and not os.environ.get(REQUIRED_VARIABLE):
        pytest.skip(NOT_INSTALLED)
    with running_postgres() as server:
        yield server


@pytest.fixture
def postgres(postgres_server):
    """An empty PostgreSQL database."""
    return postgres_server.new_database()


@pytest.fixture
def forked_tasks(monkeypatch, pytestconfig):
    """Task processes that need no sandbox are forked too, except with `--long`."""
    if not pytestconfig.getoption("long"):
        monkeypatch.setenv(FORK_TASKS_VARIABLE, "1")


@pytest.fixture
def forked_programs(monkeypatch, pytestconfig, path_without_bubblewrap, forked_tasks):
    """Hides bubblewrap, so that members with `unconfined = true` fork every program, except with `--long`."""
    if not pytestconfig.getoption("long"):
        monkeypatch.setenv("PATH", str(path_without_bubblewrap))
        monkeypatch.setenv(FORK_SCRIPTS_VARIABLE, "1")


def pytest_sessionfinish():
    LAUNCHER.stop()


@pytest.fixture(params=DEVICES)
def simulated_device(request):
    """Runs the test on each kind of simulated GPU, and gives the kind."""
    # Imported here, because torch takes seconds to import.
    from tests.tools.simulated_device import simulated

    with simulated(request.param):
        yield request.param


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    kind = item.config.getoption("device")
    if kind is None or item.get_closest_marker("cpu_only") or "simulated_device" in item.fixturenames:
        return (yield)
    from tests.tools.simulated_device import simulated

    with simulated(kind):
        return (yield)
