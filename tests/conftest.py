"""Process-wide settings for all tests."""

import os
import signal
import sys
from pathlib import Path

import pytest
import structlog
from hypothesis import HealthCheck, settings

from node.base.collector import permanent_imports
from node.learning.spec.variables import EVALUATION_VARIABLE, ROUNDS_VARIABLE
from tests.tools import ROOT, cheap_keys
from tests.tools.forking.client import FORK_SCRIPTS_VARIABLE, FORK_TASKS_VARIABLE, LAUNCHER
from tests.tools.suites import selection
from tests.tools.suites.durations import file_of
from tests.tools.suites.table import OWNERS, owner_of
from tests.tools.suites.tiers import RELEASE

# The pytest processes share the cores, and OpenMP's threads spin while they wait for each other.
os.environ.setdefault("OMP_NUM_THREADS", "1")
cheap_keys.install()
LAUNCHER.install()

# Examples are seeded, so that a run can be repeated. The two checks measure time, so they fail on a loaded machine.
settings.register_profile(
    "lepton", settings.default, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("lepton")

# A suite in the background is started to ignore Ctrl-C, and what its tests start and then interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

DEVICES = ("cuda", "mps")

# These need their setup. Pytest still collects them when they are named.
collect_ignore = [str(ROOT / path) for path in OWNERS]


def pytest_addoption(parser, pluginmanager):
    parser.addoption("--device", choices=DEVICES, help="run the tests on a simulated GPU, except those marked cpu_only")
    pluginmanager.register(selection)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    # Otherwise every full garbage collection walks all imported modules and collected tests.
    with permanent_imports(), pytest.MonkeyPatch.context() as patch:
        # Rewriting the assertions takes longer than the rest of the collection, so always cache the result.
        patch.setattr(sys, "dont_write_bytecode", False)
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    may_fork = owner_of(file_of(item.nodeid)).forks
    LAUNCHER.is_enabled = sys.platform == "linux" and may_fork and item.get_closest_marker("real_exec") is None


def pytest_runtest_teardown(item, nextitem):
    # With the daemon's configuration, loggers cache their processors, and `capture_logs` then misses their lines.
    structlog.reset_defaults()
    if nextitem is None or nextitem.path != item.path:
        # A worker sets these for its own process. If it ran in this one, the next file's processes would inherit them.
        os.environ.pop(EVALUATION_VARIABLE, None)
        os.environ.pop(ROUNDS_VARIABLE, None)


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
def forked_tasks(monkeypatch, request):
    """Task processes that need no sandbox are forked too, except in the release tier."""
    if selection.tier_of(request.node) != RELEASE:
        monkeypatch.setenv(FORK_TASKS_VARIABLE, "1")


@pytest.fixture
def forked_programs(monkeypatch, request, path_without_bubblewrap, forked_tasks):
    """Hides bubblewrap, so that members with `unconfined = true` fork programs, except in the release tier."""
    if selection.tier_of(request.node) != RELEASE:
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


@pytest.fixture(autouse=True)
def _forget_the_last_command_line():
    """A command that ran in this process would otherwise leave its --dir in later tests' suggestions."""
    if (basics := sys.modules.get("node.cli.basics")) is not None:
        basics.suggestions.set(basics.Suggestions())
