"""Four organisations on separate hosts, one behind NAT, found a network. The founder leaves, and a fifth joins."""

import asyncio
import json
import re
import sys

import pytest

from tests.cluster.conftest import WAIT_S_MAX, Site, assert_clean, wait_for
from tests.tools.hosts import Internet

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 2, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.5},
    "seed": 0,
}


class Operators(Site):
    """Types each organisation's commands on its host, and counts them."""

    def __init__(self, root, hosts):
        super().__init__(root, list(hosts))
        self.hosts = hosts
        self.commands = 0
        (root / "passphrase").write_text("several words")
        (root / "passphrase").chmod(0o600)

    def type(self, org, *words):
        self.commands += 1
        return self.hosts[org].run(sys.executable, "-P", "-m", "node.cli", "--dir", self.folder(org), *words)

    def create_and_run(self, org, *words):
        self.commands += 1
        host = self.hosts[org]
        reach = ["--address", host.ip] if host.router is None else ["--outbound-only"]
        options = ["--org", org, "--passphrase-file", "passphrase", *reach, "--run"]
        self.launch_command(org, ["--dir", org, "network", *words, *options], self.log(org), host.enter)

    def log(self, org):
        return self.root / f"{org}.log"

    def wait_for_log(self, org, text):
        wait_for(lambda: text in self.log(org).read_text(), f"{text} in the log of {org}")

    def wait_for_voters(self, *orgs):
        def holds(statuses):
            return all(
                status["votes"] and status["agreement"]["members"] == sorted(orgs) for status in statuses.values()
            )

        asyncio.run(self.until(holds, f"{orgs} to vote", WAIT_S_MAX, orgs))


@pytest.fixture
def site(tmp_path):
    with Internet() as internet:
        hosts = {org: internet.public_host() for org in ("north", "east", "south", "fifth")}
        operators = Operators(tmp_path, {**hosts, "west": internet.host_behind_nat()})
        try:
            yield operators
        finally:
            operators.stop()


@pytest.mark.timeout(600)
def test_founding_takes_nine_commands_and_an_admission_five(site):
    others = ("east", "south", "west")
    site.create_and_run("north", "found", "--name", "quartet")
    site.wait_for_log("north", "running")
    invite = site.type("north", "network", "invite").strip()
    for org in others:
        site.create_and_run(org, "join", invite)
    for org in others:
        site.wait_for_log(org, "Waiting for admission: 0 of 1 votes")
    site.type("north", "network", "admit", *others)
    site.wait_for_voters("north", *others)
    outputs = [site.type(org, "network", "members") for org in others]

    assert site.commands == 9
    (roster,) = {re.search("Roster: .*\nRoster code: .*", output)[0] for output in outputs}
    assert "east, north, south, west" in roster
    site.wait_for_log("north", roster.split()[-1])

    site.type("north", "network", "leave", "--yes")
    site.wait_for_voters(*others)
    site.end("north")
    site.commands = 0
    site.create_and_run("fifth", "join", site.type("east", "network", "invite").strip())
    site.wait_for_log("fifth", "Waiting for admission: 0 of 3 votes")
    motion = re.search(r"network support (\w+)", site.type("east", "network", "admit", "fifth"))[1]
    site.type("south", "network", "support", motion)
    site.wait_for_log("fifth", "Waiting for admission: 2 of 3 votes")
    site.type("west", "network", "support", motion)
    members = (*others, "fifth")
    site.wait_for_voters(*members)

    assert site.commands == 5

    file = site.root / "job.json"
    terms = {"name": "ill", "purpose": "tests", "rounds": 3, "aggregation": {"secure": True}}
    file.write_text(json.dumps({**terms, "recipe": RECIPE}))
    job = json.loads(site.type("fifth", "job", "propose", file, "--yes", "--json"))["transaction"]
    for org in members:
        rows = site.folder(org) / "rows.csv"
        rows.write_text("age,ill\n" + "".join(f"{20 + at % 60},{int(at % 60 > 30)}\n" for at in range(300)))
        site.type(org, "job", "approve", job, "--data", rows, "--yes")
    site.type("west", "job", "watch", job)

    shown = json.loads(site.type("west", "job", "show", job, "--json"))
    assert (shown["state"], shown["participants"], shown["left_out"]) == ("done", sorted(members), {})
    assert_clean({org: site.log(org).read_text() for org in site.orgs})
