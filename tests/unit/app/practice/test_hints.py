"""`lepton spawn` stops on a missing code in one member's file, and applies that member's declaration."""

import json

import pytest

from node.app.practice.command import SpawnOptions, spawn
from node.app.practice.hints import Hints, with_hints
from node.app.practice.plan import Share, member_names, partition_rows, read_scenario, scenario_names
from node.app.practice.preflight import check_files, check_shares
from node.app.practice.processes import ClusterError
from node.learning.data.table import read_table
from tests.tools.coded_rows import LOGISTIC, coded_rows, job_of

pytestmark = pytest.mark.tier("ci")


def scenario_in(folder, north, south=None, **recipe):
    folder.mkdir()
    (folder / "job.json").write_text(json.dumps(job_of(LOGISTIC | recipe)))
    (folder / "north.csv").write_text(north)
    (folder / "south.csv").write_text(south or coded_rows("", seed=1))
    return read_scenario(str(folder))


def shares_of(scenario, root):
    check_files(scenario, list(scenario.files.values()), scenario.spec.encoded)
    return check_shares(partition_rows(scenario, member_names(scenario, 3), root, 0), scenario.spec.encoded)


def test_a_code_stops_the_run_before_anything_is_created(tmp_path):
    scenario_in(tmp_path / "own", coded_rows("999"), coded_rows("-9"))

    with pytest.raises(ClusterError, match=r"north.csv: .* --missing north:weight=999.*\n.* --real south:weight=-9"):
        spawn(SpawnOptions(str(tmp_path / "own"), None, None, 0, False, tmp_path / "net", None))

    assert not (tmp_path / "net").exists()


@pytest.mark.tier("release")
@pytest.mark.parametrize("held_out", [True, "weight", {"latest": "weight"}])
def test_training_and_test_sets_equal_those_of_a_clean_file(tmp_path, held_out):
    clean = scenario_in(tmp_path / "clean", coded_rows(""), held_out=held_out)
    coded = scenario_in(tmp_path / "coded", coded_rows("999"), held_out=held_out)

    shares = shares_of(with_hints(coded, Hints(missing=["north:weight=999"])), tmp_path / "a")

    for share, expected in zip(shares, shares_of(clean, tmp_path / "b"), strict=True):
        assert read_table(share.train) == read_table(expected.train)
        assert read_table(share.held_out) == read_table(expected.held_out)


def test_a_hint_applies_to_its_organisations_file_or_to_all(tmp_path):
    scenario = scenario_in(tmp_path / "own", coded_rows("999"))

    hinted = with_hints(scenario, Hints(["south:age=0", "a:b=1"], ["north:weight=999"], ["day-first"]))

    assert hinted.read_as == {
        "north.csv": ("day-first", "missing=a:b=1", "real=weight=999"),
        "south.csv": ("day-first", "missing=age=0", "missing=a:b=1"),
    }


def test_confirmations_reach_the_approvals_of_all_members_that_share_the_file(tmp_path):
    scenario = with_hints(scenario_in(tmp_path / "own", coded_rows("999")), Hints(real=["north:weight=999"]))

    hints = {share.org: share.read_as for share in shares_of(scenario, tmp_path / "net")}

    assert hints == {"north": ("real=weight=999",), "north-2": ("real=weight=999",), "south": ()}


def test_a_value_that_stands_out_only_in_a_share_is_confirmed(tmp_path):
    scenario = scenario_in(tmp_path / "own", coded_rows("999"))

    (share,) = check_shares([Share("north", scenario.folder / "north.csv", None)], scenario.spec.encoded)

    assert share.read_as == ("real=weight=999",)


def test_hints_are_rejected_if_the_program_reads_the_files():
    with pytest.raises(ClusterError, match="cannot apply --missing pixel=0"):
        with_hints(read_scenario("digits"), Hints(missing=["pixel=0"]))


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", scenario_names())
def test_built_in_scenarios_declare_their_codes(name):
    scenario = read_scenario(name)

    check_files(scenario, list(scenario.files.values()), scenario.spec.encoded)
