"""The client's size, and what can be checked of Windows and macOS from another system."""

import compileall
import subprocess
import sys

import pytest

from tests.tools import ROOT

INSTALLED_BYTES_MAX = 100e6
"""Disk usage, with the bytecode that pip writes by default. docs/remote.md states this limit."""
CLIENT_SOURCES = (
    *("lepton/__init__.py", "node/analytics/**/*.py", "node/tables/**/*.py", "node/api/simulation/rehearsal.py"),
    *("node/api/remote/*.py", "node/api/blocking.py", "node/api/event_loop.py", "node/api/stats*.py"),
    *(
        "node/api/stud*.py",
        "node/api/model*.py",
        "node/app/authoring/files/*.py",
        "node/app/authoring/drafts/catalog_plan.py",
    ),
    *(f"node/base/{name}.py" for name in ("atomic_files", "config_files", "extras", "output_links")),
    *(f"node/cli/{name}.py" for name in ("__init__", "basics", "datasets/catalog", "common", "main", "lazy_commands")),
    *(f"node/cli/{name}/*.py" for name in ("jobs", "models", "remote", "statistics", "studies")),
    *("node/api/study/*.py", "node/api/training/model*.py"),
)
"""What runs on the laptop. It also imports modules of the daemon, whose Unix calls it never makes."""
PLATFORMS = ("x86_64-pc-windows-msvc", "x86_64-apple-darwin", "aarch64-apple-darwin", "x86_64-manylinux_2_28")


def size_bytes(folder):
    """Like `du`, this counts whole blocks."""
    return sum(512 * path.stat().st_blocks for path in folder.rglob("*"))


@pytest.mark.parametrize("python", ["3.14", "3.15"])
@pytest.mark.parametrize("platform", PLATFORMS)
def test_wheels_exist_and_are_small(uv, wheel, platform, python, tmp_path):
    target = ("--python-platform", platform, "--python-version", python, "--only-binary", ":all:", "--target", tmp_path)

    uv("pip", "install", *target, wheel)
    uv("pip", "install", *target, "--dry-run", f"{wheel}[tables]")

    files_bytes = size_bytes(tmp_path)
    # This interpreter's bytecode stands for that of the other versions.
    compileall.compile_dir(tmp_path, quiet=2)
    installed_bytes = size_bytes(tmp_path)

    print(f"{platform}, Python {python}: {files_bytes / 1e6:.0f} MB, with bytecode {installed_bytes / 1e6:.0f} MB")
    assert files_bytes < installed_bytes < INSTALLED_BYTES_MAX


@pytest.mark.timeout(900)
def test_types_check_on_windows():
    files = sorted({path for pattern in CLIENT_SOURCES for path in ROOT.glob(pattern)})
    # A cache of its own keeps `scripts/check` quick.
    options = ("--platform", "win32", "--follow-imports", "silent", "--cache-dir", ".mypy_cache/win32")

    result = subprocess.run([sys.executable, "-m", "mypy", *options, *files], cwd=ROOT, capture_output=True, text=True)

    assert result.returncode == 0, result.stdout + result.stderr
