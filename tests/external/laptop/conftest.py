"""The small client's packages and environments. Run these tests with scripts/test --with laptop."""

import subprocess
import sys

import pytest

from tests.tools import ROOT
from tests.tools.small_client import Laptop


@pytest.fixture(scope="session")
def uv():
    def run(*words):
        subprocess.run(["uv", "--quiet", "--system-certs", *map(str, words)], check=True)

    return run


@pytest.fixture(scope="session")
def wheel(uv, tmp_path_factory):
    """uv builds the source distribution first, and the wheel from that."""
    folder = tmp_path_factory.mktemp("dist")
    uv("build", "--python", sys.executable, "--out-dir", folder, ROOT / "clients" / "python")
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture
def install(uv, tmp_path, monkeypatch):
    """Installs a requirement into an environment that is empty at first."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    uv("venv", "--python", sys.executable, tmp_path / "venv")
    python = tmp_path / "venv" / "bin" / "python"

    def add(requirement):
        uv("pip", "install", "--python", python, requirement)
        return Laptop(python)

    return add
