"""scripts/environment.py: the choice of interpreter and of torch's build."""

import ast
import os
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).resolve().parents[3] / "scripts"
INDEX = "https://user:secret@mirror.example/cpu"


def run_as(version, folder):
    """Run a script that enters the environment, on what appears to be that version of Python."""
    (folder / "environment.py").write_text((SCRIPTS / "environment.py").read_text())
    pretend = f"sys.version_info = {version}; sys.version = '{version[0]}.{version[1]}'; del sys.orig_argv"
    (folder / "script").write_text(f"import sys, environment; {pretend}; environment.enter()")
    command = [sys.executable, "-S", "script", "--option"]
    return subprocess.run(command, cwd=folder, env={"PATH": str(folder)}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("version", [(3, 9), (3, 15)])
def test_an_unsupported_python_hands_over_to_a_supported_one(tmp_path, version):
    (tmp_path / "python3.12").write_text('#!/bin/sh\necho "$@"\n')
    (tmp_path / "python3.12").chmod(0o700)

    assert run_as(version, tmp_path).stdout == "script --option\n"


def test_a_python_that_is_too_new_gets_the_reason(tmp_path):
    result = run_as((3, 15), tmp_path)

    assert result.returncode == 1
    assert "needs Python 3.11 to 3.14; this is 3.15, for which the dependency cel-expr-python" in result.stderr


def test_every_script_parses_on_python_3_9():
    for script in SCRIPTS.iterdir():
        if script.is_file() and (os.access(script, os.X_OK) or script.suffix == ".py"):
            ast.parse(script.read_text(), script.name, feature_version=(3, 9))


@pytest.fixture
def install_torch(tmp_path, monkeypatch):
    """Installs torch with a pip that fails, and prints its index and arguments."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python").write_text('#!/bin/sh\necho "index=${PIP_INDEX_URL##*@} $*"; exit 1\n')
    (tmp_path / "bin" / "python").chmod(0o700)
    monkeypatch.delenv("PIP_INDEX_URL", raising=False)
    monkeypatch.delenv("TORCH_INDEX", raising=False)
    return lambda: runpy.run_path(str(SCRIPTS / "environment.py"))["install_torch"](tmp_path)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux gets the CUDA build")
def test_the_cuda_download_is_announced_before_it_starts(install_torch, capsys):
    with pytest.raises(SystemExit):
        install_torch()

    before, _, pip = capsys.readouterr().err.partition("index= ")
    assert "CUDA" in before
    assert "TORCH_INDEX" in before
    assert "install --no-compile torch==" in pip


def test_torch_comes_from_the_chosen_index_whose_password_is_not_shown(install_torch, capsys, monkeypatch):
    monkeypatch.setenv("TORCH_INDEX", INDEX)

    with pytest.raises(SystemExit) as failure:
        install_torch()

    output = capsys.readouterr().err + str(failure.value)
    assert "index=mirror.example/cpu" in output
    assert "CUDA" not in output
    assert "secret" not in output
