"""Every query on four real daemons, asked from the command line by an analyst that has no data.

The unit tests compare the procedures with R. Here, the oracle is the same query on the pooled file.
"""

import asyncio
import json
import signal
import subprocess
import sys

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegression
from typer.testing import CliRunner

import lepton
from node.app.folder.settings import Folder
from node.cli.main import lepton as application
from node.edge.storage.files import PRIVATE_MODE, write_atomically
from tests.tools.trial_rows import HEADER, trial_rows, write_trial

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

ANALYST = "lab"
ROWS = {"east": trial_rows(1), "north": trial_rows(2), "west": trial_rows(3)}
LOGISTIC = ("glm", "disease ~ age + sex + log(cholesterol)", "--family", "binomial")
JOB = {
    "name": "disease",
    "purpose": "tests",
    "rounds": 1000,
    "participants": list(ROWS),
    "recipe": {
        "label": "disease",
        "columns": [{"kind": "numeric", "name": "age"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
        "held_out": True,
        "seed": 0,
    },
}


class Network:
    """The daemons, and the command line of each."""

    def __init__(self, site):
        self.site, self.root = site, site.root
        self.pooled = write_trial(
            self.root / "pooled.csv", [(*row, org) for org in ROWS for row in ROWS[org]], (*HEADER, "centre")
        )

    def run(self, org, *words):
        done = CliRunner().invoke(application, ["--dir", str(self.site.folder(org)), *map(str, words)])
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        return done.stdout

    def json(self, org, *words):
        return json.loads(self.run(org, *words, "--json"))

    def stats(self, *words):
        return self.json(ANALYST, "stats", *words)

    def launch_stats(self, *words):
        command = [sys.executable, "-P", "-m", "node.cli", "--dir", str(self.site.folder(ANALYST)), "stats", *words]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def publish(self, org, *words):
        """Returns the transaction's id, once every member has its block."""
        outcome = self.json(org, *words)
        asyncio.run(
            self.site.until(lambda all_: min(s["height"] for s in all_.values()) >= outcome["height"], "a block", 150)
        )
        return outcome["transaction"]

    def start_study(self, files, *options):
        """Draft from the first owner's file, and approve at each."""
        draft, owners = self.root / "study.toml", [word for org in files for word in ("--owner", org)]
        first, file = next(iter(files.items()))
        self.run(first, "study", "new", file, "--out", draft, "--force", "--analyst", ANALYST, *owners)
        study = self.publish(ANALYST, "study", "propose", draft)
        for org, file in files.items():
            self.publish(org, "study", "approve", study[:8], "--data", file, *options, "--yes")
        return study


@pytest.fixture(scope="module")
def net(tmp_path_factory, tools):
    site = tools.Site(tmp_path_factory.mktemp("stats"), (*ROWS, ANALYST))
    try:
        site.found("statistics")
        for org in ROWS:
            # A random key would hold out another number of rows in each run.
            write_atomically(Folder(site.folder(org)).split_key, org.encode().ljust(32), mode=PRIVATE_MODE)
        asyncio.run(site.start())
        network = Network(site)
        network.start_study({org: write_trial(site.root / f"{org}.csv", rows) for org, rows in ROWS.items()})
        yield network
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def estimates(fit):
    return {term["name"]: pytest.approx((term["estimate"], term["std_error"]), rel=1e-7) for term in fit["terms"]}


def assert_same_fit(fit, expected):
    assert fit["rows"] == expected["rows"]
    assert {term["name"]: (term["estimate"], term["std_error"]) for term in fit["terms"]} == estimates(expected)


def test_descriptive_queries_equal_those_of_the_pooled_rows(net):
    ages = np.array([row[0] for rows in ROWS.values() for row in rows])

    count, crosstab = net.stats("count"), net.stats("crosstab", "sex", "disease")
    age, cholesterol = net.stats("table1", "age", "cholesterol", "--by", "arm")["variables"]
    net.stats("histogram", "age", "--by", "sex", "--out", net.root / "age.svg")

    assert (count["rows"], count["sites"]) == (600, list(ROWS))
    assert crosstab["counts"] == net.stats("crosstab", "sex", "disease", "--data", net.pooled)["counts"]
    assert [age["overall"][key] for key in ("q1", "median", "q3")] == np.quantile(ages, [0.25, 0.5, 0.75]).tolist()
    assert cholesterol["overall"]["missing"] == 60
    assert "<svg" in (net.root / "age.svg").read_text()


def test_survival_queries_equal_those_of_the_pooled_rows(net):
    km = net.stats("km", "--time", "days", "--event", "died", "--by", "arm")
    cox = net.stats("cox", "Surv(days, died) ~ age + arm")

    assert sum(group["events"] for group in km["groups"]) == sum(row[-1] for rows in ROWS.values() for row in rows)
    assert_same_fit(cox, net.stats("cox", "Surv(days, died) ~ age + arm + strata(centre)", "--data", net.pooled))


def test_a_regression_survives_a_killed_daemon_and_its_saved_page_verifies(net, tools):
    complete = [row for rows in ROWS.values() for row in rows if row[3] != ""]
    oracle = LogisticRegression(alpha=0, solver="newton-cholesky", tol=1e-12).fit(
        [(row[0], row[1] == "M", np.log(row[3])) for row in complete], [row[4] for row in complete]
    )

    def running():
        # The ledger shows no progress of chained sums. `test_sealed_queries.py` restarts members between them.
        return [query for query in member.stats.list() if query["state"] == "running"]

    with lepton.connect(net.site.folder(ANALYST)) as member, net.launch_stats(*LOGISTIC) as command:
        try:
            (query,) = tools.wait_for(running, "the query to start")
            net.site.kill("west")
            # Ctrl-C leaves the query running, and says how to get its result.
            assert "is waiting for" in next(line for line in command.stderr if "no connection to west." in line)
            command.send_signal(signal.SIGINT)
            assert f"lepton --dir {net.site.folder(ANALYST)} stats show {query['id'][:8]}" in command.stderr.read()
        finally:
            command.kill()
            if net.site.pid("west") is None:
                net.site.launch("west")
    fit = net.stats("show", query["id"][:8], "--out", net.root / "fit.html")

    assert (fit["rows"], fit["excluded"]) == (540, 60)
    assert [term["estimate"] for term in fit["terms"]] == pytest.approx(
        [*oracle.intercept_, *oracle.coef_[0]], rel=1e-6
    )
    net.run("east", "verify", net.root / "fit.html", "--genesis", net.root / "genesis.json")


def test_a_query_runs_during_training_and_then_validates_the_model(net, tools):
    (net.root / "job.json").write_text(json.dumps(JOB))
    job = net.publish("east", "job", "propose", net.root / "job.json")
    for org in ROWS:
        net.publish(org, "job", "approve", job, "--yes", "--data", net.root / f"{org}.csv")

    with lepton.connect(net.site.folder("east")) as member:
        tools.wait_for(lambda: member.jobs.get(job)["training_round"] >= 2, "training")
        count = net.stats("count")
        jobs = member.jobs.list()
        net.publish("east", "job", "stop", job)
    validation = net.stats("validate", job[:8])

    assert count["rows"] == 600
    assert [(each["id"], each["state"]) for each in jobs] == [(job, "training")]
    assert 100 < validation["rows"] < 200
    assert validation["auc"] > 0.5


def test_a_study_of_two_sites(net):
    rows = {"east": trial_rows(4), "north": trial_rows(5)}
    pooled = write_trial(net.root / "two.csv", rows["east"] + rows["north"])
    files = {org: write_trial(net.root / f"two-{org}.csv", rows[org]) for org in rows}
    # These are other patients than in the first study, but nearly as many are of each sex and arm.
    study = net.start_study(files, "--accept", "extracts-too-similar")

    fit = net.stats("glm", "age ~ sex + arm", "--study", study[:8])
    net.publish("north", "study", "withdraw", study[:8])

    assert fit["sites"] == list(rows)
    assert_same_fit(fit, net.stats("glm", "age ~ sex + arm", "--data", pooled))
