"""Every test is in a tier, and each tier fits its budget. Nothing here measures time."""

import ast
import re
import subprocess
from fnmatch import fnmatch

import pytest

from tests.house.test_threat_model import PAGE as THREAT_MODEL
from tests.house.test_threat_model import TEST_LINK
from tests.tools import ROOT
from tests.tools.suites import durations
from tests.tools.suites.table import SETUPS, default_tier
from tests.tools.suites.tiers import CI, RELEASE, tiers_of_file, up_to

DEFINES_TESTS = re.compile(r"^((async )?def test_|class Test[A-Z])", re.MULTILINE)
TIER = re.compile(r"pytest\.mark\.tier\('(\w+)'\)")


@pytest.fixture(scope="module")
def sources():
    """The text of every Python file in tests/, by its relative path."""
    return {path.relative_to(ROOT): path.read_text() for path in (ROOT / "tests").rglob("*.py")}


@pytest.fixture(scope="module")
def record():
    return durations.read()


def tiers_of_functions(file):
    """The tier of each test function in a file, by its name. Some of its variants may have a later one."""
    module = ast.parse((ROOT / file).read_text())
    default = default_tier(file)
    for node in module.body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
            default = next(iter(TIER.findall(ast.unparse(node.value))), default)
    tiers = {}
    for node in module.body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
            markers = [TIER.fullmatch(ast.unparse(decorator)) for decorator in node.decorator_list]
            tiers[node.name] = next((marker[1] for marker in markers if marker), default)
    return tiers


@pytest.mark.parametrize("tier", durations.BUDGETS)
def test_tier_fits_its_budget(tier, record):
    minutes = durations.expected_minutes(tier, record)

    assert minutes <= durations.BUDGETS[tier].total_minutes, "shorten tests, or move repeats to a later tier"


def test_every_file_that_ci_runs_is_in_the_record(sources, record):
    recorded = {file for tier in up_to(CI) for file in record[tier]}
    files = {str(path) for path in sources if path.name.startswith("test_")}

    missing = [file for file in files - recorded if tiers_of_file(ROOT / file, default_tier(file)) != {RELEASE}]

    assert missing == [], (
        f"run scripts/test --record-durations {' '.join(sorted(missing))}, "
        "or give a file that has only release tests that tier in its pytestmark"
    )


def test_ci_runs_the_tests_that_the_threat_model_cites():
    cited = TEST_LINK.findall(THREAT_MODEL.read_text())
    tiers = {file: tiers_of_functions(file) for file in {file for _, file in cited}}

    assert [name for name, file in cited if tiers[file][name] == RELEASE] == []


@pytest.mark.parametrize("file", ["tests/cluster/test_manual.py", "tests/cluster/test_tutorials.py"])
def test_ci_runs_the_manual_and_the_tutorials(file):
    assert RELEASE not in tiers_of_functions(file).values()


def test_no_test_file_is_hidden_by_its_name_or_folder(sources, pytestconfig):
    skipped = pytestconfig.getini("norecursedirs")

    for path, text in sources.items():
        if DEFINES_TESTS.search(text):
            assert path.name.startswith("test_"), f"rename {path} to test_{path.name}"
            assert not any(fnmatch(part, pattern) for part in path.parts for pattern in skipped), f"move {path}"


def test_no_test_file_is_outside_the_tests_folder():
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", ":(glob)**/test_*.py", ":!tests"]

    assert subprocess.check_output(command, cwd=ROOT, text=True) == ""


def test_only_the_table_of_setups_excludes_files(sources):
    excluding = re.compile("collect_ignore|pytest_ignore_collect")

    files = [str(path) for path, text in sources.items() if path.name == "conftest.py" and excluding.search(text)]

    assert files == ["tests/conftest.py"]


def test_every_path_of_a_setup_exists():
    patterns = {pattern for setup in SETUPS.values() for pattern in (*setup.owns, *setup.repeats)}

    assert [pattern for pattern in patterns if not any(ROOT.glob(pattern))] == []


def test_every_external_folder_has_a_setup(sources):
    owned = {folder for setup in SETUPS.values() for folder in setup.owns}
    folders = {"/".join(path.parts[:3]) for path in sources if path.parts[1] == "external"}

    assert folders == owned
