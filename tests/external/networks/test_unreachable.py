"""`doctor` names the cause of each ordinary network mistake, and following its advice literally fixes it.

The tests share one network and run in order. East and west are behind NAT, and south makes the other mistakes.
"""

import asyncio
import json
import re
import shlex
import subprocess
import sys

import pytest

from node.edge.storage import read_card
from tests.cluster.conftest import WAIT_S_MAX, Site, wait_for
from tests.tools.hosts import Internet

pytestmark = pytest.mark.timeout(400)

PORT = 7400
EVERYWHERE = f"0.0.0.0:{PORT}"
SECOND_IP = "10.9.0.1"
STEP = re.compile(
    r"set `(?P<setting>[^`]+)` in node.toml"
    r"|run `(?P<command>[^`]+)`"
    r"|forward TCP port (?P<port>\d+) on \w+ (?:NAT )?router to (?P<target>[\d.]+:\d+)"
    r"|restart the daemon"
)


class Members(Site):
    """Runs each member on a host of its own."""

    def __init__(self, root, hosts):
        super().__init__(root, list(hosts))
        self.hosts = hosts
        self.invite = ""

    def _command(self, org):
        return [*self.hosts[org].enter, *super()._command(org)]

    def wait(self, org, holds, what):
        asyncio.run(self.until(lambda statuses: holds(statuses[org]), what, WAIT_S_MAX, [org]))

    def wait_for_links(self, org, *peers):
        def is_linked(status):
            return {peer["org"] for peer in status["peers"] if peer["connected"]} >= set(peers)

        self.wait(org, is_linked, f"links from {org} to {peers}")

    def wait_for_probe(self, org, *, succeeds):
        def is_probed(status):
            return status["reached_by"] and any(status["reached_by"].values()) == succeeds

        self.wait(org, is_probed, f"a probe of {org}")

    def restart(self, org):
        self.end(org)
        self.launch(org)
        self.wait(org, bool, f"the start of {org}")

    def set(self, org, setting):
        file = self.folder(org) / "node.toml"
        file.write_text(re.sub(r"(?m)^listen = .*$", setting, file.read_text(), count=1))

    def listen(self, org, address):
        self.set(org, f'listen = "{address}"')

    def lepton(self, org, *words):
        return [sys.executable, "-P", "-m", "node.cli", "--dir", str(self.folder(org)), *words]

    def publish(self, org, address):
        self.hosts[org].run(*self.lepton(org, "keys", "address", address))

    def doctor(self, org):
        """The findings about connections that are not OK."""
        command = [*self.hosts[org].enter, *self.lepton(org, "doctor", "--json")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S_MAX, check=False)
        assert done.stdout, done.stderr
        findings = json.loads(done.stdout)["findings"]
        return [one for one in findings if one["area"] in ("ports", "links") and one["severity"] != "ok"]

    def follow(self, org, advice):
        """Perform the steps of the advice, without the alternative that follows an "If"."""
        host = self.hosts[org]
        steps = list(STEP.finditer(advice.partition(". If ")[0]))
        assert steps, advice
        for step in steps:
            if step["setting"]:
                self.set(org, step["setting"])
            elif step["command"]:
                self._run(org, step["command"])
            elif step["port"]:
                host.router.forward(step["port"], step["target"])
            else:
                self.restart(org)

    def _run(self, org, command):
        host = self.hosts[org]
        if host.router is not None:
            command = command.replace("ROUTER_PUBLIC_IP", host.router.ip)
        program, *words = shlex.split(command.removeprefix("sudo ").replace("INVITE", self.invite))
        start = self.lepton(org) if program == "lepton" else [program]
        host.run(*start, *words)

    def check_remedy(self, org, cause, findings=None):
        """The doctor reports only this cause, and after its remedy a peer can connect."""
        (finding,) = [one for one in findings or self.doctor(org) if one["area"] == "ports"]
        print(f"{finding['severity']}: {finding['says']}\n    {finding['advice']}")
        assert cause in finding["says"]
        self.follow(org, finding["advice"])
        self.wait_for_probe(org, succeeds=True)


@pytest.fixture(scope="module")
def internet():
    with Internet() as internet:
        yield internet


@pytest.fixture(scope="module")
def members(tmp_path_factory, internet):
    hosts = {
        "north": internet.public_host(),
        "south": internet.public_host(),
        "east": internet.host_behind_nat(),
        "west": internet.host_behind_nat(),
    }
    hosts["south"].configure("link add eth1 type bridge", f"address add {SECOND_IP}/24 dev eth1", "link set eth1 up")
    addresses = {org: (f"{host.ip}:{PORT}",) for org, host in hosts.items()}
    addresses["east"] = (f"{hosts['east'].router.ip}:{PORT}",)
    members = Members(tmp_path_factory.mktemp("net"), hosts)
    members.found("doctor", addresses=addresses)
    try:
        for org in hosts:
            members.listen(org, EVERYWHERE)
            members.launch(org)
        members.wait_for_links("north", "south", "east", "west")
        members.wait_for_links("south", "east", "west")
        yield members
    finally:
        members.stop()


@pytest.fixture(autouse=True)
def _names(etc, members):
    etc("hosts", f"127.0.0.1 localhost\n{members.hosts['east'].router.ip} other.test\n")
    etc("resolv.conf", "nameserver 127.0.0.1\n")


def says_of(findings, org):
    (says,) = [one["says"] for one in findings if one["says"].startswith(f"{org} is not connected")]
    return says


def test_two_members_behind_nat(members):
    members.wait_for_probe("west", succeeds=False)

    findings = members.doctor("west")

    members.check_remedy("west", "behind NAT: it publishes the private address", findings)
    members.wait_for_links("west", "east")
    assert "neither of you accepts the other's connections" in says_of(findings, "east")


def test_router_that_does_not_forward_the_port(members):
    members.wait_for_probe("east", succeeds=False)

    members.check_remedy("east", "does not forward the port")


@pytest.mark.parametrize(
    ("listen", "cause"),
    [
        (f"127.0.0.1:{PORT}", "listens only on loopback"),
        (f"{SECOND_IP}:{PORT}", "is on another interface"),
        ("0.0.0.0:7500", "has another port"),
    ],
)
def test_wrong_listener(members, listen, cause):
    members.listen("south", listen)
    members.restart("south")

    members.check_remedy("south", cause)


@pytest.mark.parametrize(
    ("address", "cause"),
    [
        (f"127.0.0.1:{PORT}", "leads to loopback"),
        (f"{SECOND_IP}:{PORT}", "another interface than the route to the peers"),
        (f"misspelt.test:{PORT}", "does not resolve"),
        ("other.test:7500", "which is another machine"),
        (f"other.test:{PORT}", "leads to another server"),
    ],
)
def test_wrong_address(members, address, cause):
    members.publish("south", address)

    members.check_remedy("south", cause)


def test_no_listener(members):
    members.end("south")
    members.listen("south", f"{members.hosts['north'].ip}:{PORT}")
    members.launch("south")
    assert wait_for(lambda: members.ended("south"), "the daemon to exit") == 1

    members.check_remedy("south", "not an address of this machine")


def test_closed_port(members):
    members.hosts["south"].close_ports()
    members.restart("south")
    members.wait_for_probe("south", succeeds=False)

    members.check_remedy("south", "a firewall blocks")


def test_wrong_name_before_admission(members, internet):
    members.invite = members.hosts["north"].run(*members.lepton("north", "network", "invite")).strip()
    host = members.hosts["late"] = internet.public_host()
    passphrase = members.folder("north") / "passphrase"
    options = ["--org", "late", "--address", "misspelt.test", "--passphrase-file", passphrase]
    host.run(*members.lepton("late", "network", "join", members.invite, *options))
    members.launch("late")
    members.wait("late", lambda status: status["admission"], "the wait for admission")

    (finding,) = members.doctor("late")

    assert "does not resolve" in finding["says"]
    members.follow("late", finding["advice"])
    (untested,) = members.doctor("late")
    assert (untested["severity"], "no peer has connected to it yet" in untested["says"]) == ("note", True)
    assert read_card(members.folder("late") / "card.json").body.addresses == (f"{host.ip}:{PORT}",)


def test_offline_peer_is_not_blamed_on_the_network(members):
    def is_gone(status):
        (east,) = [peer for peer in status["peers"] if peer["org"] == "east"]
        return not east["connected"] and not east.get("linked_with")

    members.end("east")
    members.wait("south", is_gone, "the end of east's links")

    findings = members.doctor("south")

    assert "seems to be offline" in says_of(findings, "east")
    assert [one for one in findings if one["area"] == "ports"] == []
