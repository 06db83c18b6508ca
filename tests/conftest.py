"""Process-wide settings for all tests."""

import signal
import sys

import pytest
from hypothesis import HealthCheck, settings

from tests.tools import cheap_keys
from tests.tools.forking.client import LAUNCHER

cheap_keys.install()
LAUNCHER.install()

# Both checks measure wall-clock time, so they fail on a loaded machine.
settings.register_profile("lepton", settings.default, deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("lepton")

# A suite in the background is started to ignore Ctrl-C, and what its tests start and then interrupt would inherit that.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

DEVICES = ("cuda", "mps")


def pytest_addoption(parser):
    parser.addoption("--device", choices=DEVICES, help="run the tests on a simulated GPU, except those marked cpu_only")
    parser.addoption("--long", action="store_true", help="run the tests marked long, instead of the others")


def pytest_collection_modifyitems(config, items):
    selected, deselected = [], []
    for item in items:
        is_long = item.get_closest_marker("long") is not None
        (selected if is_long == config.getoption("long") else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    # The files that other scripts run, such as tests/sandbox, have no `test_` prefix and test real deployments.
    is_in_suite = item.path.name.startswith("test_") and item.path.parent.name != "flower"
    LAUNCHER.is_enabled = sys.platform == "linux" and is_in_suite and item.get_closest_marker("real_exec") is None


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
