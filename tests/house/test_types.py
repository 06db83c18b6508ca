"""No test runs on macOS, so the type checker looks for calls that only Linux has."""

import subprocess
import sys

import pytest

from tests.tools import ROOT

pytestmark = pytest.mark.tier("release")


@pytest.mark.timeout(900)
def test_types_check_on_macos():
    # A cache of its own keeps `scripts/check` quick.
    command = [sys.executable, "-m", "mypy", "--platform", "darwin", "--cache-dir", ".mypy_cache/darwin"]

    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stdout + result.stderr
