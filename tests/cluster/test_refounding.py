"""Real daemons lose a member for good, and refound their network from the command line.

`tests/unit/app/admin/test_refounding.py` has the founders that don't cooperate, and the interruptions.
"""

import asyncio
import json
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.app.folder.settings import Folder
from node.app.practice.processes import wipe
from node.base.codec import encode
from node.base.types import Digest
from node.cli.main import lepton as application
from node.ledger.apply import members_at_head
from node.ledger.contracts.privacy import RemoveBudget
from node.ledger.contracts.sharing import Authorize, Register
from tests.tools.stopped_network import StoppedNetwork
from tests.tools.trial_rows import trial_rows, write_trial
from tests.tools.unmasked import NO_MASKS

pytestmark = pytest.mark.timeout(400)

WAIT_S = 150
RECIPE = {
    "label": "disease",
    "columns": [{"kind": "numeric", "name": "age", "range": [18, 110]}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 0.5},
    "seed": 0,
}
PRIVATE_STUDY = """
name = "ages"
purpose = "tests"
expires = "2099-12-31"
disclosure = "private"
epsilon = 4
confirmed_public = true

[columns]
age = { range = [18, 110] }

[cohorts.all]
"""


class Network:
    """The daemons, and the command line of each."""

    def __init__(self, site):
        self.site, self.root = site, site.root

    def run(self, org, *words):
        done = CliRunner().invoke(application, ["--dir", str(self.site.folder(org)), *map(str, words)])
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        return done.stdout

    def json(self, org, *words):
        return json.loads(self.run(org, *words, "--json"))

    def until(self, holds, what, orgs=None):
        return asyncio.run(self.site.until(holds, what, WAIT_S, orgs))

    def publish(self, org, *words):
        """Returns the transaction's id, once every member has its block."""
        outcome = self.json(org, *words)
        self.until(lambda all_: min(s["height"] for s in all_.values()) >= outcome["height"], "a block")
        return outcome["transaction"]

    def add_data(self, org, name, seed):
        file = write_trial(self.root / f"{org}-{name}.csv", trial_rows(seed))
        self.run(org, "data", "add", file, "--name", name, "--label", "disease", "--purpose", "tests", "--yes")
        return file

    def start_job(self, epsilon, rounds):
        file = self.root / "job.json"
        terms = {"name": "risk", "purpose": "tests", "rounds": rounds, "privacy": {"epsilon": epsilon}}
        file.write_text(json.dumps({**terms, "recipe": RECIPE, **NO_MASKS}))
        job = self.publish("north", "job", "propose", file, "--yes")
        for org in self.site.orgs:
            self.publish(org, "job", "approve", job, "--dataset", "patients", "--accept", "updates-unmasked", "--yes")
        return job

    def budget(self, org):
        (budget,) = self.json(org, "privacy", "show", "patients")
        return budget["spent_epsilon"], {charge["job"]: charge["epsilon"] for charge in budget["charges"]}

    def lose(self, org):
        self.site.kill(org)
        self.site.orgs = tuple(other for other in self.site.orgs if other != org)

    def admit(self, org, voters, motions=("admit",)):
        self.run(org, "network", "join", self.run(voters[0], "network", "invite").strip())
        for motion in motions:
            self.publish(voters[0], "network", motion, org)
            for voter in voters[1:]:
                self.publish(voter, "network", motion, self.site.folder(org) / "card.json")
        self.site.launch(org)
        self.site.orgs = tuple(sorted((*self.site.orgs, org)))

        def votes(_):
            with self.site.reading(org) as reader:
                return reader.height() > 0 and org in members_at_head(reader).keys

        self.until(votes, f"{org} to vote")

    def init(self, org):
        secret = self.root / "passphrase"
        secret.write_text("several words that nobody guesses")
        secret.chmod(0o600)
        self.run(org, "init", "--org", org, "--listen", "127.0.0.1:0", "--passphrase-file", secret)


async def register(site, org):
    async with site.client(org) as client:
        return await client.submit("sharing", "register", encode(Register("rows", Digest(bytes(32)))), wait_s=1.0)


@pytest.fixture
def found(tmp_path_factory, tools):
    sites = []

    def start(*orgs):
        sites.append(site := tools.Site(tmp_path_factory.mktemp("net"), orgs))
        site.found("trial")
        asyncio.run(site.start())
        return Network(site)

    yield start
    for site in sites:
        site.stop()
        tools.assert_clean(site.logs())


@pytest.mark.tier("release")
def test_two_of_three_refound_admit_a_third_and_train_with_their_budgets_intact(found, tools):
    net = found("east", "north", "west")
    site, root = net.site, net.root
    for seed, org in enumerate(site.orgs):
        net.add_data(org, "patients", seed)
        net.publish(org, "privacy", "budget", "patients", "--epsilon", 8, "--yes")
    finished = net.start_job(epsilon=2, rounds=2)
    net.run("north", "job", "watch", finished)
    net.run("north", "model", "card", finished, "--out", root / "card.html")
    shared = net.add_data("north", "shared", 7)
    net.publish("north", "data", "authorize", "shared", "--to", "east", "--accept", "purpose-differs", "--yes")
    net.run("east", "data", "fetch", "north/shared", "--yes")
    net.add_data("north", "withdrawn", 8)
    net.publish("north", "data", "authorize", "withdrawn", "--to", "east", "--accept", "purpose-differs", "--yes")
    running = net.start_job(epsilon=4, rounds=1000)
    net.until(lambda all_: (all_["north"]["training_round"] or 0) >= 2, "the job to train")
    net.lose("west")
    before = {org: net.budget(org) for org in site.orgs}
    site.stop()
    net.run("north", "data", "unauthorize", "withdrawn", "--to", "east")
    shutil.rmtree(site.folder("east") / "vault" / "received")

    file = root / "trial.refounding"
    steps = [net.json("north", "network", "refound", file, "--with", "east", "--yes")]
    refusal = tools.refused("--dir", site.folder("north"), "run")
    steps += [net.json(org, "network", "refound", file, "--yes") for org in ("east", "north", "east")]
    asyncio.run(site.start())

    assert [step["state"] for step in steps] == ["retired", "signed", "installed", "installed"]
    assert "has retired chain" in refusal
    assert f"running job {running[:8]} (risk), whose privacy cost is not refunded" in steps[-1]["not_carried"]
    assert {org: net.budget(org) for org in site.orgs} == before
    assert before["north"][1] == {finished: 2, running: 4}
    assert "the network was refounded" in net.run("east", "job", "show", running)
    tools.wait_for(lambda: not any((site.folder("north") / "withdrawals").iterdir()), "the pending withdrawal")
    asyncio.run(site.same_head())
    assert tools.raised("--dir", site.folder("east"), "data", "fetch", "north/withdrawn", "--yes")
    # This key was sealed on the old chain.
    net.run("east", "data", "fetch", "north/shared", "--yes")
    net.run("east", "data", "extract", "north/shared", "--to", root / "fetched")
    assert (root / "fetched" / shared.name).read_bytes() == shared.read_bytes()

    net.init("south")
    net.admit("south", ("north", "east"))
    net.add_data("south", "patients", 9)
    again = net.start_job(epsilon=3, rounds=2)
    net.run("north", "job", "watch", again)
    heads = asyncio.run(site.same_head())

    assert net.json("south", "job", "show", again)["state"] == "done"
    assert net.budget("north")[1] == {finished: 2, running: 4, again: 3}
    assert net.json("south", "privacy", "show", "north/patients")[0]["spent_epsilon"] == net.budget("north")[0]
    with pytest.raises(AssertionError, match="budget"):
        net.start_job(epsilon=7, rounds=2)
    assert heads["north"]["chain"] == steps[-1]["chain"]
    archive = Path(steps[-1]["archive"])
    assert tools.lepton_json("verify", root / "card.html", "--genesis", archive / "genesis.json")["holds"]
    assert "is valid" in net.run(archive, "chain", "verify")
    for job in (finished, running, again):
        net.run("north", "model", "card", job, "--out", root / f"{job}.html")
        assert net.json("south", "verify", root / f"{job}.html", "--genesis", site.folder("south") / "genesis.json")
    for org in site.orgs:
        assert "is valid" in net.run(org, "chain", "verify")

    # The lost organisation comes back without any of its keys.
    shutil.rmtree(site.folder("west"))
    net.init("west")
    net.run("west", "keys", "reset", "--after-card", 1)
    assert "name" in tools.raised("--dir", site.folder("north"), "network", "admit", site.folder("west") / "card.json")
    net.admit("west", site.orgs, ("replace", "admit"))
    assert net.budget("west")[1] == {finished: 2, running: 4}


def test_a_private_study_goes_on_with_what_it_had_left_and_a_restored_founder(found, tools):
    net = found("east", "north", "west")
    site, root = net.site, net.root

    def approve(study):
        for org in site.orgs:
            net.publish(org, "study", "approve", study, "--dataset", "patients", "--yes")
        return study

    for seed, org in enumerate(site.orgs):
        net.add_data(org, "patients", seed)
        net.publish(org, "privacy", "budget", "patients", "--epsilon", 8, "--yes")
    (root / "study.toml").write_text(PRIVATE_STUDY)
    study = approve(net.publish("north", "study", "propose", root / "study.toml", "--yes"))
    old = net.json("north", "stats", "count", "--spend", "60%")["id"]
    asyncio.run(site.same_head())
    net.lose("west")
    site.stop()
    Folder(site.folder("east")).votes.unlink()

    net.run("north", "network", "refound", root / "file", "--with", "east", "--yes")
    for org in ("east", "north", "east"):
        net.run(org, "network", "refound", root / "file", "--accept-fork", "--yes")
    for org in site.orgs:
        site.launch(org)
    net.until(lambda all_: all_["east"]["silent_until"], "east to hear from north")
    net.run("east", "recover", "--yes")
    amendment = approve(net.publish("north", "study", "amend", study, "--without", "west", "--yes"))
    count = ("stats", "count", "--study", amendment, "--again", "--spend")

    assert "at most" in tools.raised("--dir", site.folder("north"), *count, "50%")
    net.run("north", *count, "30%", "--out", root / "new.html")
    net.run("north", "stats", "show", old, "--out", root / "old.html")
    site.wait_for_blocks()
    assert net.json("east", "study", "show", amendment)["privacy"]["remaining_share"] == pytest.approx(0.1, abs=1e-3)
    for page in ("new.html", "old.html"):
        assert net.json("east", "verify", root / page, "--genesis", site.folder("east") / "genesis.json")["holds"]


@pytest.mark.tier("release")
def test_the_survivor_of_two_refounds_and_the_absent_member_and_a_backup_follow(found, tools):
    net = found("east", "north")
    site, root = net.site, net.root
    net.add_data("east", "patients", 1)
    net.publish("east", "privacy", "budget", "patients", "--epsilon", 8, "--yes")
    net.lose("east")
    site.stop()
    shutil.copytree(site.folder("north"), root / "backup")
    wipe(Folder(root / "backup"))

    file = root / "trial.refounding"
    refusal = tools.raised("--dir", site.folder("north"), "network", "refound", file, "--yes")
    net.run("north", "network", "refound", file, "--accept-fork", "--yes")
    asyncio.run(site.start())
    genesis = shutil.copy(site.folder("north") / "genesis.json", root / "successor.json")
    net.run("east", "network", "refound", genesis, "--accept-fork", "--yes")
    net.admit("east", ("north",))
    net.publish("east", "privacy", "budget", "patients", "--epsilon", 6, "--yes")
    assert net.json("east", "status")["paused_because"] is None

    site.end("north")
    shutil.rmtree(site.folder("north"))
    (root / "backup").rename(site.folder("north"))
    net.run("north", "network", "refound", genesis, "--accept-fork", "--yes")
    # Without the carried state, it must not start a chain of its own, even if it is allowed to vote.
    site.launch("north")
    net.until(lambda _: True, "the restored daemon", ["north"])
    net.run("north", "recover", "--yes")
    stateless = asyncio.run(register(site, "north"))
    site.end("north")
    wipe(Folder(site.folder("north")))
    net.run("east", "chain", "export", root / "east.chain")
    net.run("north", "chain", "import", root / "east.chain")
    site.launch("north")
    silent = asyncio.run(site.same_head())["north"]["silent_because"]
    net.run("north", "recover", "--yes")
    net.publish("east", "privacy", "budget", "patients", "--epsilon", 5, "--yes")

    assert "east could also refound the network alone" in refusal
    assert not stateless.final
    assert "vote log" in silent
    assert net.json("north", "privacy", "show", "east/patients")[0]["epsilon"] == 5


def test_a_returning_member_reports_what_the_founder_forged_until_it_is_undone(found):
    net = found("east", "north")
    site, root = net.site, net.root
    net.add_data("east", "patients", 1)
    net.publish("east", "privacy", "budget", "patients", "--epsilon", 8, "--yes")
    net.lose("east")
    site.stop()
    forger = StoppedNetwork(site.folder("north").parent)
    forger.resume_from("north", ["north"])
    forger.call("east", "privacy", "remove-budget", RemoveBudget("east/patients"))
    forger.call("east", "sharing", "authorize", Authorize("east/patients", "north"))
    net.run("north", "network", "refound", root / "file", "--accept-fork", "--yes")
    asyncio.run(site.start())
    net.run("east", "network", "refound", site.folder("north") / "genesis.json", "--accept-fork", "--yes")
    net.admit("east", ("north",))

    def unconfirmed():
        return [item["kind"] for item in net.json("east", "status")["unconfirmed"]]

    assert unconfirmed() == ["budget", "grant"]
    net.publish("east", "privacy", "budget", "patients", "--epsilon", 8, "--yes")
    assert unconfirmed() == ["grant"]
    net.run("east", "data", "unauthorize", "patients", "--to", "north")
    assert unconfirmed() == []
