"""The `lepton` package is light to import, and is part of the wheel."""

import json
import subprocess
import sys
import tomllib

import pytest
from setuptools import find_namespace_packages

import lepton
from tests.tools.manual import ROOT


@pytest.mark.real_exec
def test_import_loads_no_dependency():
    code = "import json, sys; old = set(sys.modules); import lepton; print(json.dumps(list(set(sys.modules) - old)))"
    output = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, check=True).stdout

    packages = {name.partition(".")[0] for name in json.loads(output)}

    assert packages - sys.stdlib_module_names == {"lepton", "node"}


@pytest.mark.tier("ci")
def test_every_public_name_resolves():
    assert [name for name in dir(lepton) if not hasattr(lepton, name)] == []
    assert "connect" in dir(lepton)
    assert not hasattr(lepton, "missing")


@pytest.mark.tier("ci")
def test_wheel_includes_every_package(tmp_path):
    sources = {path.parent.relative_to(ROOT) for top in ("lepton", "node") for path in (ROOT / top).rglob("*.py")}
    for folder in (*sources, "tests"):
        (tmp_path / folder).mkdir(parents=True, exist_ok=True)
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["packages"]["find"]

    packages = set(find_namespace_packages(tmp_path, **patterns))

    assert packages == {".".join(folder.parts) for folder in sources}
    assert (ROOT / "lepton" / "py.typed").exists()
