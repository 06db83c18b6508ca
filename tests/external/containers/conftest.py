"""Fixtures for the containers suite, which runs these tests in network, mount and PID namespaces of their own."""

import os
import subprocess

import pytest

from tests.external.containers.commands import podman
from tests.tools.podman import configure


@pytest.fixture(scope="session", autouse=True)
def _isolated(tmp_path_factory):
    own = os.readlink("/proc/self/ns/net")
    if os.environ.get("LEPTON_HOST_NETWORK", own) == own:
        pytest.exit("run these tests with scripts/test --with containers", 2)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Podman keeps its locks and network namespaces in these, whatever its store.
    for folder in ("/run", "/dev/shm"):
        subprocess.run(["mount", "--types", "tmpfs", "tmpfs", folder], check=True)
    os.environ.update(configure(tmp_path_factory.mktemp("podman")))


@pytest.fixture(autouse=True)
def _no_leftovers():
    """Prints the containers' logs, which pytest shows after a failure, and removes what the test created."""
    yield
    for name in podman("ps", "--all", "--format={{.Names}}").split():
        print(f"==> {name}", flush=True)
        subprocess.run(["podman", "logs", "--tail=30", name], stderr=subprocess.STDOUT, check=False)
    podman("pod", "stop", "--all")
    podman("pod", "rm", "--all")
    podman("stop", "--all")
    podman("rm", "--all")
    podman("volume", "rm", "--all")
    podman("network", "prune", "--force")
