"""`lepton practice`, as far as it starts no daemon. The tutorials' tests start them."""

import csv

import pytest
from typer.testing import CliRunner

from node.app.practice.examples import OWNER_COLUMNS
from node.app.practice.plan import read_scenario
from node.cli.local.practice import Example
from node.cli.main import lepton
from node.learning.data.table import read_table

pytestmark = pytest.mark.tier("ci")


def practice(*words):
    return CliRunner().invoke(lepton, ["practice", *map(str, words)])


@pytest.mark.tier("release")
@pytest.mark.parametrize("name", list(Example))
def test_an_example_has_every_members_rows_and_ends_with_the_label(tmp_path, name):
    scenario = read_scenario(name.value)

    assert practice("data", name.value, "--out", tmp_path / "rows.csv").exit_code == 0

    header, *rows = csv.reader((tmp_path / "rows.csv").read_text().splitlines())
    assert (header[0], header[-1]) == (OWNER_COLUMNS[name], scenario.label)
    sizes = {org: len(read_table(scenario.folder / file)) for org, file in scenario.files.items()}
    assert [row[0] for row in rows] == [org for org, size in sizes.items() for _ in range(size)]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("data heart --out rows.csv", "rows.csv already exists"),
        ("start demo --data absent.csv --sites 2", "absent.csv does not exist"),
        ("start demo --data rows.csv", "either --split-by or --sites"),
        ("start demo --data rows.csv --sites 2 --split-by site", "either --split-by or --sites"),
        ("start demo --data rows.csv --data rows.csv --sites 2", "either --split-by or --sites"),
        ("start demo --data rows.csv --data rows.csv --read-as day-first", "--read-as applies only"),
        ("start demo --data rows.csv --split-by ward", "has no column ward; it has: site, age"),
        ("start demo --data rows.csv --sites 3", "has only 2 rows"),
        ("start . --data rows.csv --sites 2", "is not empty"),
        ("stop .", "is not a local network"),
    ],
)
def test_a_mistake_is_explained_and_changes_nothing(tmp_path, monkeypatch, words, error):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "rows.csv").write_text(rows := "site,age\na,50\nb,60\n")

    done = practice(*words.split())

    assert error in str(done.exception)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"rows.csv": rows}
