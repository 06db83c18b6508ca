"""How `scripts/test` reads its command line."""

import pytest

from tests.tools import ROOT
from tests.tools.suites import durations
from tests.tools.suites.command import parse, pytest_arguments
from tests.tools.suites.table import SETUPS
from tests.tools.suites.tiers import tiers_of_file

IN_CI = "integrations sandbox gpu r none"


def arguments_for(line):
    plan = parse(line.split())
    return pytest_arguments(plan.setups[0], plan.tiers, plan.arguments, cores=4)


@pytest.mark.parametrize(
    ("line", "tiers", "setups"),
    [
        ("", "quick", "none"),
        ("-x -n 4 --ignore tests/external/r", "quick", "none"),
        ("--suite quick", "quick", "none"),
        ("--suite ci", "quick ci", IN_CI),
        ("--suite ci --skip-earlier", "ci", IN_CI),
        ("--suite release", "quick ci release", " ".join(SETUPS)),
        ("--suite release --resume", "quick ci release", " ".join(SETUPS)),
        ("--suite release tests/members", "quick ci release", "none"),
        ("--suite release --with r", "quick ci release", "r"),
        ("--with r", "quick ci", "r"),
        ("--with browser", "quick ci release", "browser"),
        ("-k codec", "quick ci", "none"),
        ("tests", "quick ci", "none"),
        ("tests/external/r/", "quick ci", "r"),
        (f"{ROOT}/tests/external/flower/test_adapter.py::test_one tests/external/oracles", "quick ci", "integrations"),
    ],
)
def test_command_line_selects_tiers_and_setups(line, tiers, setups):
    plan = parse(line.split())

    assert " ".join(plan.tiers) == tiers
    assert " ".join(setup.name for setup in plan.setups) == setups


def test_paths_of_two_setups_are_rejected():
    with pytest.raises(SystemExit, match=r"different setups \(browser, r\)"):
        parse(["tests/external/r", "tests/external/browser"])


@pytest.mark.parametrize("line", ["--resume", "--suite ci --resume", "--suite release --resume -k codec"])
def test_only_the_whole_release_tier_is_resumed(line, capsys):
    with pytest.raises(SystemExit):
        parse(line.split())

    assert "--resume continues a run of --suite release" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "workers"),
    [
        ("", 5),
        ("tests/unit", 5),
        ("--pdb", 0),
        ("tests/external/browser", 0),
        ("tests/a.py::b tests/a.py::c", 0),
        ("tests/a.py --record-durations", 1),
    ],
)
def test_number_of_workers(line, workers):
    assert f"--numprocesses={workers}" in arguments_for(line)


def test_named_paths_replace_those_of_the_setup():
    assert "tests/unit" in arguments_for("--with minimums -k node")
    assert "tests/unit" not in arguments_for("--with minimums tests/unit/tables")


@pytest.mark.parametrize(
    ("text", "tiers"),
    [
        ("", {"quick", "release"}),
        ("@pytest.mark.tier(CI)", {"quick", "ci", "release"}),
        ("pytestmark = pytest.mark.tier(CI)", {"ci", "release"}),
        ("pytestmark = [\n    pytest.mark.real_exec,\n    pytest.mark.tier(CI),\n]", {"ci", "release"}),
        ("pytestmark = [pytest.mark.real_exec]\n@pytest.mark.tier(CI)", {"quick", "ci", "release"}),
    ],
)
def test_text_of_a_file_shows_its_tiers(text, tiers, tmp_path):
    (tmp_path / "test_it.py").write_text(text.replace("CI", '"ci"'))

    assert tiers_of_file(tmp_path / "test_it.py", "quick") == tiers


def test_expected_time_includes_earlier_tiers_and_repeats():
    record = {"quick": {"a": 120}, "ci": {"a": 240, "b": 120}, "gpu": {"a": 120}, "release": {"a": 9000}}

    assert durations.expected_minutes("quick", record) == durations.BUDGETS["quick"].overhead_minutes + 1
    assert durations.expected_minutes("ci", record) == durations.BUDGETS["ci"].overhead_minutes + 5
