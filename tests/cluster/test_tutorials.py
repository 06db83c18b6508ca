"""The tutorials' commands work in an empty folder, and print what the pages show.

The tutorial without commands is in tests/external/browser/test_data_protection.py.
"""

import asyncio
import csv
import os
import re
import shutil
import sys
from pathlib import Path

import pytest
import torch
from pyarrow import parquet
from sklearn.metrics import roc_auc_score

from node.app.folder.login import login_of
from node.app.folder.settings import Folder
from node.app.folder.users import Users
from node.app.practice.practice import stop_network
from node.base.extras import COMPLETE_MODULES
from tests.tools.manual import ROOT
from tests.tools.manual.reader import Reader
from tests.tools.manual.transcript import Transcript
from tests.tools.small_client import Laptop

pytestmark = pytest.mark.timeout(600)

TUTORIALS = ROOT / "docs" / "tutorials"


@pytest.fixture
def follow(tmp_path, tools):
    """Types a tutorial that starts and stops the practice network `demo`."""
    demo = tmp_path / "demo"

    def typed(page, transcript):
        Reader(tools.Site(tmp_path, ()), transcript).type_page(TUTORIALS / page)
        logs = {log.parent.name: log.read_text() for log in demo.glob("*/daemon.log")}
        assert len(logs) == 4
        tools.assert_clean(logs)

    yield typed
    if (demo / "genesis.json").exists():
        assert asyncio.run(stop_network(demo)) == []


def rows_in(path):
    with path.open(encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def test_table(follow, tmp_path):
    # Members choose their validation rows secretly, and with them the best round.
    follow("table.md", Transcript(tolerance=0.04, varying="^(The result is|On your)"))

    with (tmp_path / "predicted.csv").open() as file:
        hits = [(float(row["disease_probability"]) > 0.5) == (row["disease"] == "1") for row in csv.DictReader(file)]
    assert len(hits) == 646
    assert sum(hits) / len(hits) > 0.7


def test_forecast(follow, tmp_path):
    follow("forecast.md", Transcript(tolerance=0.02))

    rows = [row for row in rows_in(tmp_path / "tomorrow.csv") if row["station"] == "DL-JFK"]
    by_hour = [float(row["departures_predicted"]) for row in rows]
    assert len(by_hour) == 24
    assert max(by_hour[1:5]) < 1 < min(by_hour[7:9]), "no flight leaves at night"
    assert "station DL-LGA" in (tmp_path / "forecast.svg").read_text()


@pytest.mark.usefixtures("forked_programs")
def test_script(follow, tmp_path, monkeypatch):
    monkeypatch.setenv("LEPTON_UNCONFINED", "1")  # As the page says for a machine without a sandbox.
    # A script gets new seeds in each run.
    follow("script.md", Transcript(tolerance=0.04))

    model = torch.nn.Linear(2, 1)
    model.load_state_dict(torch.load(tmp_path / "model.pt"))
    assert 0.01 < model(torch.tensor([1.2, 0.0])).sigmoid() < 0.15, "about one loan in twenty defaults"


def test_study(follow, tmp_path):
    follow("study.md", Transcript())

    shown = TUTORIALS / "images" / "odds.svg"
    if os.environ.get("LEPTON_RECORD"):
        shutil.copyfile(tmp_path / "odds.svg", shown)
    assert (tmp_path / "odds.svg").read_text() == shown.read_text(), "to update it, set LEPTON_RECORD=1"


class Bank(Reader):
    """Keeps each month's table, and scores the last month as an admin with the small client."""

    def __init__(self, site):
        super().__init__(site)
        self.joined = []

    def _run(self, command):
        if not command.startswith("sh score.sh"):
            return super()._run(command)
        *_, month, job = command.split()
        output = self._score_remotely(month, job) if month == "march" else super()._run(command)
        super()._run(f"lepton --dir demo/bank data extract all --to {month}")
        (file,) = (self._site.root / month).iterdir()
        self.joined += parquet.read_table(file).to_pylist()
        return output

    def _score_remotely(self, month, job):
        root = self._site.root
        folder, laptop = Folder(root / "demo" / "bank"), Laptop(sys.executable, tuple(COMPLETE_MODULES))
        users = Users(folder)
        users.add("ada", ["admin"])
        login = {"LEPTON_REMOTE": login_of(folder).address, "LEPTON_TOKEN": users.issue("ada", "token", 600)}
        script = (root / "score.sh").read_text().replace("$1", str(root / month)).replace("$2", job)
        commands = re.findall(r"^lepton --dir demo/bank (.*)", script, re.MULTILINE)
        assert len(commands) == 3
        return "".join(asyncio.run(laptop.lepton(*command.split(), **login)) for command in commands)


@pytest.mark.timeout(900)
def test_bank_scores_three_months_with_two_insurers(tmp_path, tools):
    reader, demo = Bank(tools.Site(tmp_path, ())), tmp_path / "demo"
    try:
        reader.type_page(TUTORIALS / "linkage.md")
    finally:
        asyncio.run(stop_network(demo))

    setup = (TUTORIALS / "linkage.md").read_text().partition("## 6.")[0]
    assert setup.count("lepton --dir demo/") + setup.count("for org in car home") <= 19
    loans = rows_in(tmp_path / "loans.csv")
    scored = [row for month in ("january", "february", "march") for row in rows_in(tmp_path / f"{month}-scores.csv")]
    assert [int(row["loan"]) for row in scored] == list(range(5000, len(loans)))
    for at, (row, joined) in enumerate(zip(scored, reader.joined, strict=True), 5000):
        assert 0 < float(row["default_probability"]) < 1
        assert not row.keys() & {"national_id", "int_rate", "inq_last_12m"}
        for column, is_insured in (("int_rate", at % 10 != 0), ("inq_last_12m", at % 3 == 0)):
            expected = float(loans[at][column]) if is_insured else None
            assert (joined[column] and float(joined[column])) == expected
    defaults = [int(loan["default"]) for loan in loans[5000:]]
    own = roc_auc_score(defaults, [float(loan["revol_util"]) for loan in loans[5000:]])
    assert roc_auc_score(defaults, [float(row["default_probability"]) for row in scored]) > max(own, 0.62)
    _, statement = reader.outputs[-1]
    assert "The statement is valid" in statement
    for org in ("car", "home"):
        assert f"bank declared {org}/clients-matched, version 1" in statement
        assert f"{org}/clients-matched, version 4: covered" in statement
    tools.assert_clean({log.parent.name: log.read_text() for log in demo.glob("*/daemon.log")})


def test_the_manual_counts_shared_patients(tmp_path, tools):
    site = tools.Site(tmp_path, ("clinic", "hospital"))
    tables = {
        "hospital": ("patients", "national_id", [f"N{at:04}" for at in range(1000)]),
        "clinic": ("registry", "nid", [*(f"N{at:04}" for at in range(700, 1500)), "N0700", "N0701", "", "", ""]),
    }
    reader = Reader(site)
    try:
        site.found("health")
        asyncio.run(site.start())
        for org, (name, column, ids) in tables.items():
            (file := tmp_path / f"{name}.csv").write_text(f"{column},age\n" + "".join(f"{id_},50\n" for id_ in ids))
            options = ("--name", name, "--label", name, "--purpose", "care", "--yes")
            tools.lepton("--dir", site.folder(org), "data", "add", file, *options)
        assert reader.type_page(ROOT / "docs" / "linkage.md") == 3
    finally:
        site.stop()

    tools.assert_clean(site.logs())


def test_network(tmp_path, tools):
    site = tools.Site(tmp_path, ("east", "north", "south", "west"))
    try:
        Reader(site).type_page(TUTORIALS / "network.md")
        statuses = asyncio.run(site.same_head())
    finally:
        site.stop()

    assert {len(status["peers"]) for status in statuses.values()} == {3}
    assert len({status["roster"]["code"] for status in statuses.values()}) == 1
    logs = {org: (tmp_path / f"{org}.log").read_text() for org in site.orgs}
    tools.assert_clean(logs)
    assert "Waiting for admission" in logs["east"]


def test_a_practice_network_takes_a_file_or_folder_for_each_member(tmp_path, tools):
    (file := tmp_path / "North Clinic.npz").write_bytes(b"north's")
    (folder := tmp_path / "south").mkdir()
    (folder / "scan.txt").write_text("south's")
    demo = tmp_path / "demo"

    started = tools.lepton("practice", "start", demo, "--data", file, "--data", folder)
    try:
        daemons = tools.Site(demo, ()).daemons()
        paths = [Path(*line.strip().split(", with ")) for line in started.stdout.splitlines()[1:-1]]
    finally:
        stopped = tools.lepton("practice", "stop", demo)

    assert [paths[0].read_text(), (paths[1] / "scan.txt").read_text()] == ["north's", "south's"]
    assert stopped.stdout == "Stopped north-clinic, south.\n"
    assert (len(daemons), tools.alive(daemons)) == (2, [])
    assert tools.lepton("practice", "stop", demo).stdout == "No member was running.\n"


def test_statement_settles_the_dispute(tmp_path, tools):
    reader, demo = Reader(tools.Site(tmp_path, ())), tmp_path / "demo"
    try:
        reader.type_page(ROOT / "docs" / "disputes.md")
    finally:
        asyncio.run(stop_network(demo))

    (verified,) = (output for command, output in reader.outputs if command.startswith("lepton verify"))
    assert re.findall(r"attempt to fetch version (\d)", verified) == ["1"]
    assert "bank declared insurer/claims, version 1, under grant" in verified
    assert re.search(r"lender: [\d,]+ rows in 5 rounds; confirmed that it has the model", verified)
    assert verified.count("(signature verified)") == 4
    assert "OUTSIDE" not in verified
    assert "NOT named" not in verified
