"""The cause and the remedy that the doctor gives when a member or a peer cannot be reached."""

import asyncio
from dataclasses import replace

import pytest

from node.app.admin.doctor import Severity, examine
from node.app.admin.doctor.addresses import probe_host, probe_port
from node.app.admin.doctor.congestion import read_congestion_control
from node.app.admin.doctor.inbound import REFUSED, ports
from node.app.admin.doctor.network import links
from node.app.admin.doctor.snapshot import HostInfo, PortInfo, RouteInfo
from tests.unit.app.admin.test_doctor import CERTIFICATE, DAEMON, HEALTHY, OPEN, gone, peer

OWN, ELSEWHERE, PEER, PRIVATE = "198.51.100.1", "198.51.100.9", "203.0.113.2", "192.168.1.2"
PUBLIC_HOST = HostInfo((RouteInfo(PEER, OWN),), "ufw")
NAT_HOST = HostInfo((RouteInfo(PEER, PRIVATE),))
FAILED = {"bob": (), "cid": ()}
PUBLISH = f"run `lepton keys address {OWN}:7400`"
LISTEN = 'set `listen = "0.0.0.0:7400"` in node.toml, then restart the daemon'
UNRESOLVED = PortInfo("ada.example:7400", False, "DNS lookup of ada.example failed")


def answering(ip, certificate=CERTIFICATE, *, is_local=True):
    return PortInfo(f"{ip}:7400", True, "open", (ip,), is_local, certificate)


def closed(ip, port=7400, says=REFUSED, *, is_local=True):
    return PortInfo(f"{ip}:{port}", False, says, (ip,), is_local)


def member(*published, listen=None, host=PUBLIC_HOST, **daemon):
    snapshot = replace(HEALTHY, own_ports=published, host=host, daemon=replace(DAEMON, **daemon))
    if listen is None:
        return snapshot
    return replace(snapshot, listen=f"{listen}:7400", listen_port=answering(listen))


def faults(snapshot, check=ports):
    return [finding for finding in check(snapshot) if finding.severity is not Severity.OK]


MISTAKES = {
    "loopback listener": (member(closed(OWN), listen="127.0.0.1"), "listens only on loopback", LISTEN),
    "loopback address": (member(OPEN), "leads to loopback", PUBLISH),
    "both on loopback": (member(OPEN, listen="127.0.0.1"), "leads to loopback", f"{LISTEN}, then {PUBLISH}"),
    "loopback address that a local peer reaches": (
        member(OPEN, reached_by={"bob": (OPEN.address,)}),
        "leads to loopback",
        PUBLISH,
    ),
    "listener on another interface": (member(closed(OWN), listen=PRIVATE), "is on another interface", LISTEN),
    "another port": (member(closed(OWN, 7500)), "has another port", LISTEN.replace("7400", "7500")),
    "no restart": (member(closed(OWN)), "has not applied `listen`", "restart the daemon"),
    "address on another interface": (member(answering(PRIVATE), reached_by=FAILED), "route to the peers", PUBLISH),
    "unknown name": (member(UNRESOLVED), "does not resolve", PUBLISH),
    "unknown name, with a link from before": (
        member(UNRESOLVED, peers=(peer("bob", dialled=False),), reached_by=FAILED),
        "does not resolve",
        PUBLISH,
    ),
    "another machine": (member(closed(ELSEWHERE, is_local=False)), "another machine", PUBLISH),
    "another daemon": (member(answering(ELSEWHERE, "dd" * 32, is_local=False)), "another server", PUBLISH),
    "a server without TLS": (member(answering(ELSEWHERE, None, is_local=False)), "another server", PUBLISH),
    "private address": (
        member(answering(PRIVATE), host=NAT_HOST),
        "behind NAT",
        f"forward TCP port 7400 on your NAT router to {PRIVATE}:7400, "
        "then run `lepton keys address ROUTER_PUBLIC_IP:7400`",
    ),
    "no port forwarding": (
        member(closed(ELSEWHERE, 443, is_local=False), host=NAT_HOST, reached_by=FAILED),
        "does not forward the port",
        f"forward TCP port 443 on that router to {PRIVATE}:7400",
    ),
    "firewall": (member(answering(OWN), reached_by=FAILED), "bob and cid cannot", "run `sudo ufw allow 7400/tcp`"),
    "address not on the ledger": (
        replace(member(answering(OWN), reached_by=FAILED), card=replace(HEALTHY.card, sequence=9)),
        "the ledger doesn't have the card",
        "see area 'keys'",
    ),
    "unknown firewall": (
        member(answering(OWN), host=replace(PUBLIC_HOST, firewall=None), reached_by=FAILED),
        "a firewall blocks",
        "allow inbound TCP port 7400",
    ),
    "before admission": (
        member(OPEN, listen="127.0.0.1", admission="Waiting for admission."),
        "leads to loopback",
        f"run `lepton network join INVITE --address {OWN}:7400`, then restart the daemon",
    ),
}


@pytest.mark.parametrize("name", MISTAKES)
def test_each_mistake_gets_one_warning_with_its_remedy(name):
    snapshot, cause, remedy = MISTAKES[name]

    (finding,) = faults(snapshot)

    assert finding.severity is Severity.WARNING
    assert cause in finding.says
    assert finding.advice.startswith(remedy)


CORRECT = {
    "inbound link": member(answering(OWN), peers=(peer("bob", dialled=False),)),
    "one machine": member(OPEN, listen="127.0.0.1", host=HostInfo()),
    "router without hairpinning": member(
        closed(ELSEWHERE, is_local=False), host=NAT_HOST, reached_by={"bob": (f"{ELSEWHERE}:7400",), "cid": ()}
    ),
    "own name in /etc/hosts": member(
        replace(answering("127.0.1.1"), address="ada.example:7400"), reached_by={"bob": ("ada.example:7400",)}
    ),
}


@pytest.mark.parametrize("name", CORRECT)
def test_correct_setup_has_no_finding(name):
    assert faults(CORRECT[name]) == []


NOTES = {
    "outbound only": (member(reached_by=FAILED), "publishes no address"),
    "not probed yet": (member(answering(OWN)), "no peer has connected to it yet"),
    "untested port forwarding": (member(closed(ELSEWHERE, is_local=False), host=NAT_HOST), "No peer has tested"),
    "second address": (member(answering(OWN), UNRESOLVED, reached_by={"bob": (f"{OWN}:7400",)}), "does not resolve"),
}


@pytest.mark.parametrize("name", NOTES)
def test_harmless_or_uncertain_setup_gets_a_note(name):
    snapshot, words = NOTES[name]

    (finding,) = faults(snapshot)

    assert finding.severity is Severity.NOTE
    assert words in finding.says


def test_listener_on_a_foreign_address_is_found_without_a_daemon():
    snapshot = replace(HEALTHY, daemon=None, listen=f"{ELSEWHERE}:7400", listen_port=closed(ELSEWHERE, is_local=False))

    (finding,) = faults(snapshot)

    assert "not an address of this machine" in finding.says
    assert (finding.severity, finding.advice) == (Severity.PROBLEM, LISTEN)


@pytest.mark.parametrize(
    ("sysctl", "host", "is_recommended"),
    [
        ("cubic\n", PUBLIC_HOST, True),
        ("bbr\n", PUBLIC_HOST, False),
        (None, PUBLIC_HOST, False),
        ("cubic\n", HostInfo(), False),
    ],
)
def test_bbr_is_recommended_if_peers_are_on_other_machines(tmp_path, sysctl, host, is_recommended):
    if sysctl is not None:
        (tmp_path / "sysctl").write_text(sysctl)
    host = replace(host, congestion_control=read_congestion_control(tmp_path / "sysctl"))

    findings = examine(member(answering(OWN), host=host))

    severities = [finding.severity for finding in findings if "tcp_congestion_control=bbr" in finding.advice]
    assert severities == ([Severity.NOTE] if is_recommended else [])


def with_daemon(snapshot, **changes):
    return replace(snapshot, daemon=replace(snapshot.daemon, **changes))


ONLINE = gone("dot", linked_with=("bob",))
UNKNOWN_CERTIFICATE = "Tls handshake failed: CERTIFICATE_VERIFY_FAILED: unable to get local issuer certificate: OK"
LINKS = {
    "offline": (gone("dot"), "seems to be offline", "start the daemon"),
    "split": (gone("cid", "dot"), "or the network is split", "routes and firewalls"),
    "both behind NAT": (with_daemon(ONLINE, reached_by=FAILED), "neither of you accepts", "area 'ports'"),
    "one pair blocked": (with_daemon(ONLINE, reached_by={"bob": (OPEN.address,)}), "It is online", "firewall"),
    "no peer to ask": (gone("bob", "cid", "dot"), "Connection refused", "at least one of you"),
    "old backup": (gone("bob", "cid", "dot", failure=UNKNOWN_CERTIFICATE), "is unknown", "network join INVITE"),
    "one unknown certificate": (gone("dot", failure=UNKNOWN_CERTIFICATE), "is unknown", "ask its operator"),
}


@pytest.mark.parametrize("name", LINKS)
def test_missing_link_is_explained(name):
    snapshot, cause, remedy = LINKS[name]

    (finding,) = [finding for finding in links(snapshot) if finding.says.startswith("dot is not connected")]

    assert cause in finding.says
    assert remedy in finding.advice


@pytest.mark.parametrize("state", ["admission", "download"])
def test_refused_links_are_expected_while_joining(state):
    refused = gone("bob", "cid", "dot", failure="Socket closed")

    assert faults(refused, links)
    assert faults(with_daemon(refused, **{state: "Waiting."}), links) == []


async def test_probe_tells_a_server_without_tls_from_a_closed_port():
    async with await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        listening = await probe_port(f"127.0.0.1:{port}")

    assert listening == PortInfo(f"127.0.0.1:{port}", True, "open", ("127.0.0.1",), is_local=True)
    assert await probe_port(f"127.0.0.1:{port}") == closed("127.0.0.1", port)


async def test_peers_on_this_machine_have_no_route():
    assert (await probe_host(["127.0.0.1", "127.0.1.1"])).routes == ()
