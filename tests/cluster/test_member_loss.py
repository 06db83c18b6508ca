"""Real daemons lose a member's disk: a restore after a key rotation, and a replacement that keeps the name."""

import asyncio
import contextlib
import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from typer.testing import CliRunner

import lepton
from node.base.types import Parameters
from node.cli.main import lepton as application
from node.edge.storage import read_card
from tests.tools.tracking import RECIPE

pytestmark = pytest.mark.timeout(400)

OPERATIONS = (Path(__file__).parents[2] / "docs" / "operations.md").read_text()
QUICK = Parameters(round_timeout_ms=500, round_timeout_max_ms=4_000)
KINDS = ("node", "tls", "data", "organisation")
FIELDS = ("node_key", "certificate_sha256", "data_key", "organisation_key")
WAIT_S = 120
TAR_BACKUP = """
umask 077
python3 -c "from sqlite3 import connect; connect('north/permits.sqlite').backup(connect('north/permits.backup'))"
tar --create --gzip --file north.tar.gz --exclude=north/outputs --exclude='permits.sqlite*' \\
    --exclude=votes.log --exclude='ledger.sqlite*' --exclude=snapshots --exclude=operator.sock north
"""
"""How backups were made before `lepton backup`."""


def block(heading):
    """The first shell block of a section of the manual."""
    return re.search(rf"^##+ {heading}\n.*?^```sh\n(.*?)^```", OPERATIONS, re.MULTILINE | re.DOTALL)[1]


class Operators:
    """The command line of each member, in the network's folder."""

    def __init__(self, site):
        self.site = site

    def invoke(self, org, *words):
        with contextlib.chdir(self.site.root):
            return CliRunner().invoke(application, ["--dir", org, *map(str, words)], env={"COLUMNS": "200"})

    def run(self, org, *words):
        done = self.invoke(org, *words)
        assert done.exit_code == 0, f"{words}: {done.exception!r} {done.output}"
        return done

    def json(self, org, *words):
        return json.loads(self.run(org, *words, "--json").stdout)

    def refusal(self, org, *words):
        return str(self.invoke(org, *words).exception)

    def card(self, org, *, at):
        return next(member for member in self.json(at, "network", "members")["members"] if member["org"] == org)

    def back_up_north(self):
        self.run(*shlex.split(block("Back up").splitlines()[0])[2:])

    def restore_north(self, *options):
        words = shlex.split(block("Restore").splitlines()[0])[2:]
        self.run(*words, "--passphrase-file", "passphrase", *options)

    def shell(self, script):
        subprocess.run(["bash", "-ec", script], cwd=self.site.root, check=True)

    def lose_north(self):
        self.site.kill("north")
        shutil.rmtree(self.site.folder("north"))

    def until(self, holds, what, *orgs):
        asyncio.run(self.site.until(holds, what, WAIT_S, orgs or None))

    def until_level(self, *orgs):
        self.until(lambda all_: len({status["height"] for status in all_.values()}) == 1, "one height", *orgs)


def test_three_members_continue_after_one_restores_the_backup_that_its_rotation_asked_for(tmp_path, tools):
    site = tools.Site(tmp_path, ("east", "north", "west"))
    site.found("trio", QUICK)
    net = Operators(site)
    try:
        asyncio.run(site.start())
        first = net.card("north", at="east")
        stored = net.run("north", "keys", "rotate", *KINDS)
        with lepton.connect(site.folder("north")) as north, pytest.warns(UserWarning, match="keys activate"):
            repeated = north.keys.rotate(["tls"])

        assert "Back up north, then run: lepton --dir north keys activate" in " ".join(stored.stderr.split())
        assert (repeated.code, repeated.final, repeated.accepted) == ("awaits-backup", False, False)
        assert net.card("north", at="east") == first
        findings = net.json("north", "doctor")["findings"]
        assert {"keys", "quorum"} <= {found["area"] for found in findings if found["severity"] == "warning"}

        # Invites name the published certificate, before the activation and after it.
        net.run("south", "init", "--org", "south", "--passphrase-file", "east/passphrase")
        net.run("south", "network", "join", net.json("north", "network", "invite")["line"])
        net.shell(TAR_BACKUP)
        assert net.json("north", "keys", "activate")["accepted"]
        net.run("south", "network", "join", net.json("north", "network", "invite")["line"])
        assert "no new keys are waiting" in net.refusal("north", "keys", "activate")
        # The new node key comes into force with a later block. North must not lose a vote for that one.
        tools.wait_for(lambda: net.card("north", at="north")["node_key_in_force"] != first["node_key"], "the new key")
        asyncio.run(site.same_head())
        rotated = net.card("north", at="east")
        assert all(rotated[field] != first[field] for field in FIELDS)

        net.lose_north()
        net.shell(block("Restore a tar archive"))
        site.launch("north")
        net.until(lambda all_: all_["north"]["silent_until"], "north to hear from its peers")
        net.until_level()
        net.run("north", "recover", "--yes")
        assert net.json("east", "network", "contact", "after the restore", "--yes")["accepted"]
        # The backup has the card from before the activation.
        tools.wait_for(lambda: read_card(site.folder("north") / "card.json").body.sequence == 2, "the newer card")
        assert net.json("north", "status")["warnings"] == []
        net.run("south", "network", "join", net.json("north", "network", "invite")["line"])

        # After a theft, a rotation neither waits nor uses a key that was in the stolen folder.
        net.run("north", "keys", "rotate", "node")
        (stolen,) = [key["public"] for key in net.json("north", "keys", "show")["keys"] if key["state"] == "next"]
        assert "Back up north now" in net.run("north", "keys", "rotate", "node", "--now").stderr
        for org in site.orgs:
            net.run(org, "network", "revoke", "north", rotated["node_key"])
        last = net.card("north", at="west")
        assert last["state"] == "member"
        assert last["node_key_in_force"] not in (rotated["node_key"], stolen)
        assert net.json("west", "network", "members")["faults"] == []
    finally:
        site.stop()
    tools.assert_clean(site.logs())


def replace_north(net, number):
    """Type the manual's procedure."""
    script = block("Replace a member that lost its keys").replace("--after-card 3", f"--after-card {number}")
    for line in filter(None, (line.partition("#")[0] for line in script.splitlines())):
        _, _, org, *words = shlex.split(line)
        if words == ["network", "invite"]:
            invite = net.json(org, *words)["line"]
        elif words == ["network", "join", "INVITE", "--run"]:
            net.run(org, "network", "join", invite)
            net.site.launch(org)
        else:
            net.run(org, *words)
    asyncio.run(net.site.linked("north"))
    net.until_level()


@pytest.mark.tier("release")
def test_with_a_fourth_member_without_data_a_member_that_lost_its_keys_keeps_its_name(tmp_path, tools):
    site = tools.Site(tmp_path, ("east", "north", "west", "witness"))
    site.found("quartet", QUICK)
    net, owners = Operators(site), ("east", "north", "west")
    try:
        asyncio.run(site.start())
        net.back_up_north()
        assert "Back up north now" in net.run("north", "keys", "rotate", *KINDS).stderr
        shutil.copy(site.folder("north") / "passphrase", tmp_path)

        # Without a backup. Each wrong turn names the next step.
        net.lose_north()
        net.run("north", "init", "--org", "north", "--passphrase-file", "passphrase")
        assert "lepton keys reset --after-card" in net.refusal("north", "network", "install", "genesis.json")
        assert "lepton network replace" in net.refusal("east", "network", "admit", "north/card.json")
        assert "lepton keys reset --after-card 2" in net.refusal("east", "network", "replace", "north/card.json")
        replace_north(net, 2)
        assert net.json("north", "network", "contact", "with new keys", "--yes")["accepted"]

        # With a backup that is older than the keys.
        net.lose_north()
        net.restore_north("--without-ledger")
        # The card can also arrive as an application.
        code = net.json("north", "keys", "reset", "--after-card", 3)["code"]
        net.run("north", "network", "join", net.json("east", "network", "invite")["line"])
        net.run("east", "network", "replace", "north")
        (motion,) = net.json("east", "network", "motions")
        assert (motion["kind"], motion["code"]) == ("replace", code)
        net.run("east", "network", "withdraw", motion["id"])
        replace_north(net, 3)
        assert net.json("north", "keys", "show")["notes"] == []
        # A job of three is masked, so it needs north, which gets nothing until its new keys are confirmed.
        for org in ("east", "west"):
            (keys,) = [permit for permit in net.json(org, "permit", "list") if permit["state"] == "unconfirmed"]
            net.run(org, "permit", "confirm", keys["id"], "--yes")

        job = {"name": "ill", "purpose": "tests", "rounds": 1, "recipe": RECIPE}
        (tmp_path / "job.json").write_text(json.dumps(job))
        participants = [word for org in owners for word in ("--participant", org)]
        id_ = net.json("north", "job", "propose", "job.json", *participants, "--yes")["transaction"]
        net.until_level()
        for org in owners:
            rows = site.folder(org) / "rows.csv"
            rows.write_text("age,ill\n" + "".join(f"{20 + at % 60},{int(at % 60 > 30)}\n" for at in range(300)))
            net.run(org, "job", "approve", id_, "--yes", "--data", rows)
        # From here on, every block needs north's vote.
        net.until(lambda all_: not all_["north"]["silent_because"], "north to vote")
        site.kill("witness")
        tools.wait_for(lambda: net.json("north", "job", "show", id_)["state"] == "done", "the job")
        assert net.card("north", at="east")["sequence"] == 4
        assert not list((site.folder("witness") / "models").rglob("*.safetensors"))
    finally:
        site.stop()
    tools.assert_clean(site.logs())
