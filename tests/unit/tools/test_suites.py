"""How `scripts/test` chooses a suite, orders its files and reports on them."""

import json
import shutil
import subprocess
import sys

import pytest

from tests.tools import ROOT
from tests.tools.suites.command import implied_suite, pytest_arguments
from tests.tools.suites.durations import UNKNOWN_FOLDER_S, estimate
from tests.tools.suites.table import SUITES


@pytest.mark.parametrize(
    ("arguments", "suite"),
    [
        ([], "default"),
        (["-x", "-n", "4", "--ignore", "tests/external/r"], "default"),
        (["--long"], "ordinary"),
        (["-k", "codec"], "ordinary"),
        (["tests"], "ordinary"),
        (["tests/members/recordings"], "ordinary"),
        (["tests/external/r/"], "r"),
        ([f"{ROOT}/tests/external/flower/test_adapter.py::test_one", "tests/external/oracles"], "integrations"),
    ],
)
def test_arguments_imply_a_suite(arguments, suite):
    assert implied_suite(arguments).name == suite


def test_paths_of_two_suites_are_rejected():
    with pytest.raises(SystemExit, match=r"different suites \(browser, r\)"):
        implied_suite(["tests/external/r", "tests/external/browser"])


@pytest.mark.parametrize(
    ("arguments", "workers"),
    [
        ([], 5),
        (["tests/unit"], 5),
        (["--pdb"], 0),
        (["tests/external/browser"], 0),
        (["tests/a.py::b", "tests/a.py::c"], 0),
    ],
)
def test_number_of_workers(arguments, workers):
    assert f"--numprocesses={workers}" in pytest_arguments(implied_suite(arguments), arguments, cores=4)


def test_named_paths_replace_those_of_the_suite():
    assert "tests/unit" in pytest_arguments(SUITES["minimums"], ["-k", "node"], cores=1)
    assert "tests/unit" not in pytest_arguments(SUITES["minimums"], ["tests/unit/tables"], cores=1)


def test_unknown_file_gets_the_mean_of_its_folder(tmp_path):
    table = tmp_path / "durations.json"
    table.write_text(json.dumps({"one": {"a/x": 2, "a/y": 6}, "two": {"a/x": 10}}))

    assert estimate(["a/x", "a/new", "b/new"], "one", table) == {"a/x": 2, "a/new": 4, "b/new": UNKNOWN_FOLDER_S}
    assert estimate(["a/x"], None, table) == {"a/x": 12}


@pytest.mark.slow
def test_run_starts_with_the_longest_file_reports_failures_at_once_and_records_durations(tmp_path):
    shutil.copytree(ROOT / "tests" / "tools", tmp_path / "tests" / "tools")
    for name in ("pyproject.toml", "tests/__init__.py", "tests/conftest.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    for name in "ab":
        (tmp_path / "tests" / f"test_{name}.py").write_text(f"def test_it(): raise ValueError('from {name}')")
    table = tmp_path / "tests" / "durations.json"
    table.write_text(json.dumps({"extended": {"tests/test_b.py": 900, "tests/test_gone.py": 1}, "r": {"kept": 1}}))
    arguments = pytest_arguments(SUITES["extended"], ["-n1", "--record-durations"], cores=1)

    run = subprocess.run([sys.executable, "-m", "pytest", *arguments], cwd=tmp_path, capture_output=True, text=True)

    progress = run.stdout.partition("= FAILURES =")[0]
    assert progress.index("ValueError: from b") < progress.index("FAILED in call: tests/test_a.py::test_it")
    recorded = json.loads(table.read_text())
    assert list(recorded["extended"]) == ["tests/test_a.py", "tests/test_b.py"]
    assert recorded["r"] == {"kept": 1}
