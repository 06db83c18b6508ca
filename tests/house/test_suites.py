"""Every test is in a suite, wherever its file is."""

import re
import shutil
import subprocess
import sys
from fnmatch import fnmatch

import pytest

from tests.tools import ROOT
from tests.tools.suites.command import RELEASE, pytest_arguments
from tests.tools.suites.table import SUITES, owner_of

DEFINES_TESTS = re.compile(r"^((async )?def test_|class Test[A-Z])", re.MULTILINE)
NEW_FILE = """
import pytest
def test_plain(): ...
@pytest.mark.slow
def test_slow(): ...
@pytest.mark.slow
@pytest.mark.smoke
def test_smoke(): ...
@pytest.mark.long
def test_long(): ...
"""


@pytest.fixture(scope="module")
def sources():
    """The text of every Python file in tests/, by its relative path."""
    return {path.relative_to(ROOT): path.read_text() for path in (ROOT / "tests").rglob("*.py")}


def test_no_test_file_is_hidden_by_its_name_or_folder(sources, pytestconfig):
    skipped = pytestconfig.getini("norecursedirs")

    for path, text in sources.items():
        if DEFINES_TESTS.search(text):
            assert path.name.startswith("test_"), f"rename {path} to test_{path.name}"
            assert not any(fnmatch(part, pattern) for part in path.parts for pattern in skipped), f"move {path}"


def test_no_test_file_is_outside_the_tests_folder():
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", ":(glob)**/test_*.py", ":!tests"]

    assert subprocess.check_output(command, cwd=ROOT, text=True) == ""


def test_only_the_table_of_suites_excludes_files(sources):
    excluding = re.compile("collect_ignore|pytest_ignore_collect")

    files = [str(path) for path, text in sources.items() if path.name == "conftest.py" and excluding.search(text)]

    assert files == ["tests/conftest.py"]


def test_long_tests_in_a_suites_own_folder_are_in_a_long_suite(sources):
    covered = {path for suite in SUITES.values() if "--long" in suite.options for path in suite.shares}

    for path, text in sources.items():
        owner = owner_of(str(path))
        if owner is not None and re.search(r"mark\.long|tools\.variants", text):
            assert covered.issuperset(owner.owns), f"no suite runs the long tests of {path}"


def test_every_path_of_a_suite_exists():
    patterns = {pattern for suite in SUITES.values() for pattern in (*suite.owns, *suite.shares)}

    assert [pattern for pattern in patterns if not any(ROOT.glob(pattern))] == []


def test_manual_lists_every_suite_and_whether_ci_runs_it():
    calls = re.findall(r"run_stages ([a-z -]+)$", (ROOT / ".ci" / "run").read_text(), re.MULTILINE)
    stages = [stage for call in calls for stage in call.split() if stage != "check"]
    manual = (ROOT / "docs" / "internals" / "testing.md").read_text()

    rows = dict(re.findall(r"^\| `([\w-]+)` \| (yes|no) \|", manual, re.MULTILINE))

    assert list(rows) == [*SUITES, RELEASE]
    assert sorted(name for name, is_in_ci in rows.items() if is_in_ci == "yes") == sorted(stages)
    assert {"default", "extended"} <= set(stages)


@pytest.mark.slow
def test_each_test_of_a_new_file_is_in_exactly_one_suite(tmp_path):
    for folder in ("unit", "new", "r"):
        (tmp_path / "tests" / folder).mkdir(parents=True)
        (tmp_path / "tests" / folder / "test_new.py").write_text(NEW_FILE)
    for name in ("pyproject.toml", "tests/__init__.py", "tests/conftest.py"):
        shutil.copy(ROOT / name, tmp_path / name)
    shutil.copytree(ROOT / "tests" / "tools", tmp_path / "tests" / "tools")

    def collected(suite):
        arguments = pytest_arguments(SUITES[suite], ["--collect-only"], cores=1)
        output = subprocess.check_output([sys.executable, "-m", "pytest", *arguments], cwd=tmp_path, text=True)
        return set(re.findall(r"tests/(\w+)/test_new.py::test_(\w+)", output))

    assert collected("default") == {("unit", "plain"), ("unit", "smoke"), ("new", "smoke")}
    assert collected("extended") == {("unit", "slow"), ("new", "plain"), ("new", "slow")}
    assert collected("long") == {("unit", "long"), ("new", "long")}
    assert collected("r") == {("r", "plain"), ("r", "slow"), ("r", "smoke")}
