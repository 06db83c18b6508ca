"""The import paths of release 0.7.0 give the same modules as the current ones, and Lepton itself doesn't use them."""

import pickle
import re
import subprocess
import sys
import tomllib
from importlib import import_module
from pathlib import Path

import pytest

import node.api
from node.api.errors import EXCEPTION_MODULES
from node.base.earlier_paths import MOVED_PACKAGES, current_name
from tests.tools import ROOT
from tests.tools.previous_release import RELEASE_0_7

FIRST_IMPORTS = """
import sys

from node import ml
import node.common.units
from node.common.units import counted

assert ml is sys.modules["node.base.ml"]
assert node.common.units is sys.modules["node.app.text.units"]
assert counted.__module__ == "node.app.text.units"
assert "numpy" not in sys.modules
"""
DELETED = ["node.authoring.drafts.placeholder_data", "node.authoring.drafts.sixteen_bits"]
"""Internal modules of 0.7.0 that are gone. No pickle refers to them."""


def has_source(module: str) -> bool:
    path = ROOT.joinpath(*module.split("."))
    return any(file.is_file() for file in (path.with_suffix(".py"), path.with_suffix(".c"), path / "__init__.py"))


def test_every_module_of_a_moved_package_has_a_target() -> None:
    if (reason := RELEASE_0_7.why_unavailable()) is not None:
        pytest.skip(reason)
    command = ["git", "ls-tree", "-r", "--name-only", RELEASE_0_7.commit, "node"]
    files = [Path(line) for line in subprocess.check_output(command, cwd=ROOT, text=True).splitlines()]
    sources = [file.with_suffix("") for file in files if file.suffix in (".py", ".c")]
    modules = [".".join(source.parts).removesuffix(".__init__") for source in sources]
    packages = {module for module in modules if module.count(".") == 1}

    targets = {module: target for module in modules if (target := current_name(module))}

    assert {package for package in packages if not has_source(package)} == MOVED_PACKAGES.keys()
    assert {"node.ml.metrics", "node.operator", "node.simulation.result"} <= targets.keys()
    assert [module for module, target in targets.items() if not has_source(target)] == DELETED


@pytest.mark.parametrize(
    ("earlier", "current"),
    [
        *MOVED_PACKAGES.items(),
        ("node.ml.metrics", "node.base.ml.metrics"),
        ("node.authoring.files.rules.errors", "node.app.authoring.files.rules.errors"),
    ],
)
def test_an_earlier_path_gives_the_current_module(earlier: str, current: str) -> None:
    module = import_module(earlier)

    assert module is import_module(current)
    assert module.__name__ == current
    assert module.__spec__.name == current
    assert module.__spec__.origin == module.__file__


def test_an_earlier_path_can_be_the_first_import() -> None:
    subprocess.run([sys.executable, "-c", FIRST_IMPORTS], cwd=ROOT, check=True)


@pytest.mark.parametrize("name", ["node.ml.absent", "node.mlx", "node.local_"])
def test_a_missing_module_is_reported_by_the_given_name(name: str) -> None:
    with pytest.raises(ModuleNotFoundError) as caught:
        import_module(name)

    assert caught.value.name == name


def test_a_pickle_with_an_earlier_path_loads() -> None:
    stored = b"cnode.ml.ports\nLearnerError\n(Vdiverged\ntR."

    error = pickle.loads(stored)  # noqa: S301 - written above

    assert type(error) is node.api.LearnerError
    assert str(error) == "diverged"


def test_ruff_bans_every_earlier_path() -> None:
    lint = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ruff"]["lint"]

    assert "TID251" in lint["select"]
    for earlier, current in MOVED_PACKAGES.items():
        assert current in lint["flake8-tidy-imports"]["banned-api"][earlier]["msg"]


def test_no_source_file_names_an_earlier_path() -> None:
    """Ruff sees only import statements, but commands and lazy imports name modules in strings."""
    earlier = re.compile(rf"\b({'|'.join(map(re.escape, MOVED_PACKAGES))})\b")
    files = [*(ROOT / "node").rglob("*.py"), *(ROOT / "lepton").rglob("*.py")]

    naming = [file.name for file in files if earlier.search(file.read_text("utf-8"))]

    assert naming == ["earlier_paths.py"]


@pytest.mark.parametrize("name", EXCEPTION_MODULES)
def test_the_client_exports_its_exceptions(name: str) -> None:
    assert name in node.api.__all__
    assert getattr(node.api, name).__name__ == name


def test_the_client_has_no_other_lazy_names() -> None:
    assert not hasattr(node.api, "AbsentError")
