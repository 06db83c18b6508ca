"""scripts/environment.py: the choice of interpreter, and the Macs that it refuses."""

import ast
import os
import runpy
import subprocess
import sys
from importlib.util import find_spec

import pytest

from tests.tools import ROOT

SCRIPTS = ROOT / "scripts"


def run_as(version, folder, mac=None):
    """Run a script that enters the environment, on what appears to be that version of Python.

    `mac` is the CPU and the version of macOS.
    """
    (folder / "environment.py").write_text((SCRIPTS / "environment.py").read_text())
    lines = ["import platform, sys, environment", "del sys.orig_argv", "sys.platform = 'linux'"]
    lines += [f"sys.version_info = {version}", f"sys.version = '{version[0]}.{version[1]}'"]
    if mac:
        lines += ["sys.platform = 'darwin'", f"platform.machine = lambda: {mac[0]!r}"]
        lines += [f"platform.mac_ver = lambda: [{mac[1]!r}]"]
    (folder / "script").write_text("\n".join([*lines, "environment.enter()"]))
    command = [sys.executable, "-S", "script", "--option"]
    return subprocess.run(command, cwd=folder, env={"PATH": str(folder)}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("version", [(3, 9), (3, 13), (3, 15)])
def test_an_unsupported_python_hands_over_to_a_supported_one(tmp_path, version):
    (tmp_path / "python3.14").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "python3.14").chmod(0o700)

    assert run_as(version, tmp_path).stdout == "script --option\n"


def test_a_python_that_is_too_new_gets_the_reason(tmp_path):
    result = run_as((3, 15), tmp_path)

    assert result.returncode == 1
    assert "needs Python 3.14; this is 3.15, for which the dependency cel-expr-python" in result.stderr


@pytest.mark.parametrize(
    ("python", "mac", "reason"),
    [
        ((3, 14), ("x86_64", "15.1"), "no build for Intel Macs"),
        ((3, 14), ("arm64", "13.6.1"), "needs macOS 14 or later; this is macOS 13.6.1"),
        ((3, 9), ("arm64", "13.6.1"), "needs macOS 14 or later"),
        ((3, 9), ("arm64", "14.0"), "needs Python 3.14"),
    ],
)
def test_an_unsupported_mac_gets_the_reason_before_anything_is_installed(tmp_path, python, mac, reason):
    result = run_as(python, tmp_path, mac)

    assert result.returncode == 1
    assert reason in result.stderr
    assert "creating the environment" not in result.stderr


def test_every_script_parses_on_python_3_9():
    for script in SCRIPTS.iterdir():
        if script.is_file() and (os.access(script, os.X_OK) or script.suffix == ".py"):
            ast.parse(script.read_text(), script.name, feature_version=(3, 9))


def test_the_modules_that_are_compiled_for_the_demo_exist():
    modules = runpy.run_path(str(SCRIPTS / "environment.py"))["DEMO_MODULES"]

    assert [module for module in modules if find_spec(module) is None] == []
