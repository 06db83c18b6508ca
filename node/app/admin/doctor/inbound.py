"""Findings about inbound connections: whether peers can connect to this member, and if not, why.

A peer that has connected to an address proves that it works. For any other address, `_diagnose` follows the path of a
connection, from the name to the listener and then out to the peers, and reports the first fault. Only a firewall needs
a peer's report, so until there is one, it is named as a possible cause.
"""

import errno
import os
from collections.abc import Iterator
from dataclasses import dataclass
from ipaddress import ip_address, ip_network

from node.app.admin.daemon_status import DaemonInfo
from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import PortInfo, Snapshot
from node.base.messages import Message
from node.edge.storage.identity import EVERY_INTERFACE
from node.edge.transport import host_of

REFUSED = os.strerror(errno.ECONNREFUSED)
RESTART = "restart the daemon"
PRIVATE_NETWORKS = tuple(
    map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"))
)
"""The addresses that the internet does not route (RFC 1918, 6598 and 4193)."""
FIREWALL_COMMANDS = {
    "firewall-cmd": "sudo firewall-cmd --permanent --add-port={port}/tcp && sudo firewall-cmd --reload",
    "ufw": "sudo ufw allow {port}/tcp",
    "nft": "sudo nft insert rule inet filter input tcp dport {port} accept",
    "iptables": "sudo iptables -I INPUT -p tcp --dport {port} -j ACCEPT",
}


@dataclass(frozen=True, slots=True)
class _Cause:
    says: str
    remedy: str
    is_certain: bool = True
    """False if the address may work, and only a peer can tell."""


def ports(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the daemon listens at the address in the settings, and can be reached at those on the card."""
    daemon = snapshot.daemon
    fault = _listener_fault(snapshot)
    if fault is not None:
        yield Finding("ports", Severity.PROBLEM, fault.says, fault.remedy)
    elif daemon is not None:
        yield Finding("ports", Severity.OK, f"listening on {snapshot.listen}")
        yield from _published(snapshot, daemon)


def _listener_fault(snapshot: Snapshot) -> _Cause | None:
    listener, daemon = snapshot.listen_port, snapshot.daemon
    if listener.ips and not listener.is_local:
        says = f"cannot listen on {snapshot.listen}: it is not an address of this machine"
        return _Cause(says, _listen_everywhere(snapshot.listen))
    if daemon is None:
        if snapshot.daemon_failure is not None or not listener.open:
            return None
        remedy = Message.of(
            "stop that program, or change `listen` in node.toml and publish the new address: "
            "{lepton keys address} HOST:PORT"
        )
        return _Cause(f"another program is using the port of {snapshot.listen}", remedy)
    if listener.open:
        return None
    return _closed_here(snapshot, snapshot.listen, listener.says)


def _published(snapshot: Snapshot, daemon: DaemonInfo) -> Iterator[Finding]:
    if not snapshot.own_ports:
        if snapshot.card is not None:
            message = "this member publishes no address, so it only makes outbound connections"
            advice = f"nothing to do if all peers accept connections. Otherwise, {_accept(snapshot, daemon)}"
            yield Finding("ports", Severity.NOTE, message, advice)
        return
    is_reachable = _accepts_connections(daemon)
    if snapshot.outbound.proxy is not None and not is_reachable:
        message = "this member is behind a proxy, and no peer has connected to it"
        advice = "nothing to do if all other members accept connections; otherwise see docs/deploy.md"
        yield Finding("ports", Severity.NOTE, message, advice)
        return
    for port in snapshot.own_ports:
        cause = _diagnose(snapshot, daemon, port)
        if cause is None:
            by = "by other members" if _is_reached(daemon, port) else "from this machine"
            yield Finding("ports", Severity.OK, f"the published address {port.address} is reachable {by}")
            continue
        # Peers try every address, so one that works is enough. A peer on this machine says nothing about the others.
        has_alternative = is_reachable and not _is_reached(daemon, port)
        severity = Severity.WARNING if cause.is_certain and not has_alternative else Severity.NOTE
        yield Finding("ports", severity, cause.says, cause.remedy)


def _accepts_connections(daemon: DaemonInfo) -> bool:
    """Whether peers can connect to this member. Their probes count first, because a link can outlast its address."""
    if daemon.reached_by:
        return any(daemon.reached_by.values())
    return any(peer.connected and peer.dialled is False for peer in daemon.peers)


def _diagnose(snapshot: Snapshot, daemon: DaemonInfo, port: PortInfo) -> _Cause | None:
    """The first fault on the way from a published address to the daemon; None if none is known."""
    address = port.address
    if _is_loopback(port) and snapshot.host.routes and not _is_reached_by_name(daemon, port):
        says = f"the published address {address} leads to loopback, but the peers are on other machines"
        return _Cause(says, _accept(snapshot, daemon))
    if _is_reached(daemon, port):
        return None
    if not port.ips:
        says = f"the name in the published address {address} does not resolve: {port.says}"
        return _Cause(says, _accept(snapshot, daemon))
    if port.certificate in daemon.held.get("tls", ()):
        return _fault_outside(snapshot, daemon, port)
    if port.open:
        says = f"the published address {address} leads to another server, which lacks this member's certificate"
        return _Cause(says, _accept(snapshot, daemon))
    if _is_loopback(snapshot.listen_port) and not _listens_everywhere(snapshot) and not _is_loopback(port):
        says = f"the daemon listens only on loopback ({snapshot.listen}), but the published address is {address}"
        return _Cause(says, _listen_everywhere(address if port.is_local else snapshot.listen))
    if not port.is_local:
        return _leads_elsewhere(snapshot, daemon, port)
    if _port_of(address) != _port_of(snapshot.listen):
        says = f"the daemon listens on port {daemon.listening}, but the published address {address} has another port"
        return _Cause(says, _listen_everywhere(address))
    if not _listens_everywhere(snapshot) and not set(port.ips) & set(snapshot.listen_port.ips):
        says = f"the daemon listens on {snapshot.listen}, but the published address {address} is on another interface"
        return _Cause(says, _listen_everywhere(address))
    return _closed_here(snapshot, address, port.says)


def _closed_here(snapshot: Snapshot, address: str, failure: str) -> _Cause:
    """Why this machine cannot connect to an address of its own, which `listen` includes."""
    says = f"cannot connect to {address} from this machine: {failure}"
    if failure == REFUSED:
        return _Cause(f"{says}. The daemon has not applied `listen` in node.toml", RESTART)
    return _Cause(says, _open_firewall(snapshot, _port_of(address)))


def _leads_elsewhere(snapshot: Snapshot, daemon: DaemonInfo, port: PortInfo) -> _Cause:
    """Why an address of another machine does not lead to the daemon."""
    ip = port.ips[0]
    leads = f"the published address {port.address} leads to {ip}"
    forward = f"forward TCP port {_port_of(port.address)} on that router to {_own_address(snapshot, daemon)}"
    if not _listens_toward_peers(snapshot):
        forward += f", then {_listen_everywhere(snapshot.listen)}"
    if _is_private(ip) or not _is_behind_nat(snapshot):
        remedy = _accept(snapshot, daemon) + f". If {ip} is your NAT router, instead {forward}"
        return _Cause(f"{leads}, which is another machine: {port.says}", remedy)
    leads += ", presumably this machine's NAT router"
    otherwise = f"If {ip} is not your router, also " + _publish(daemon, _router_address(port.address))
    if not daemon.reached_by:
        # Many routers don't forward connections that come from inside (hairpinning).
        says = f"{leads}. No peer has tested its port forwarding yet"
        return _Cause(says, f"unless you have done so, {forward}. " + otherwise, is_certain=False)
    firewall = _open_firewall(snapshot, str(daemon.listening))
    remedy = f"{forward}. If it is already forwarded, {firewall}. " + otherwise
    return _Cause(f"{leads}. Peers cannot connect: it does not forward the port, or a firewall blocks it", remedy)


def _fault_outside(snapshot: Snapshot, daemon: DaemonInfo, port: PortInfo) -> _Cause | None:
    """Why peers cannot connect to an address at which this machine reaches the daemon."""
    address = port.address
    if _is_behind_nat(snapshot) and all(map(_is_private, port.ips)):
        says = f"this machine seems to be behind NAT: it publishes the private address {address} to public peers"
        return _Cause(says, _accept(snapshot, daemon))
    sources = {route.source for route in snapshot.host.routes}
    if port.is_local and sources and sources.isdisjoint(port.ips):
        says = f"the published address {address} is on another interface than the route to the peers"
        return _Cause(says, _accept(snapshot, daemon), is_certain=bool(daemon.reached_by))
    if not daemon.reached_by:
        if not sources or _accepts_connections(daemon):
            return None
        says = f"the daemon answers at {address}, but no peer has connected to it yet"
        remedy = f"if a member reports that it doesn't answer, {_open_firewall(snapshot, str(daemon.listening))}"
        return _Cause(says, remedy, is_certain=False)
    if _has_unpublished_card(snapshot):
        return _Cause(f"the ledger doesn't have the card with {address} yet, so peers don't dial it", "see area 'keys'")
    peers = " and ".join(sorted(daemon.reached_by))
    says = f"a firewall blocks {address}: the daemon answers there, but {peers} cannot connect, as of the last probe"
    return _Cause(says, _open_firewall(snapshot, str(daemon.listening)))


def _has_unpublished_card(snapshot: Snapshot) -> bool:
    if snapshot.card is None or snapshot.ledger is None:
        return False
    return snapshot.card.sequence > (snapshot.ledger.card_sequence or 0)


def _accept(snapshot: Snapshot, daemon: DaemonInfo) -> str:
    """The steps that give this member an address to which its peers can connect."""
    address = _own_address(snapshot, daemon)
    steps = []
    if _is_behind_nat(snapshot):
        steps.append(f"forward TCP port {daemon.listening} on your NAT router to {address}")
        address = _router_address(address)
    # For an applicant, the command that publishes the address also replaces the listener.
    if daemon.admission is None and not _listens_toward_peers(snapshot):
        steps.append(_listen_everywhere(snapshot.listen))
    steps.append(_publish(daemon, address))
    return Message(", then ").join(steps)


def _publish(daemon: DaemonInfo, address: str) -> str:
    if daemon.admission is not None:
        return Message.of(
            "run `{lepton network join} INVITE --address {address}`, then {restart}", address=address, restart=RESTART
        )
    return Message.of("run `{lepton keys address} {address}`", address=address)


def _router_address(address: str) -> str:
    """A placeholder, because only the router knows its public address."""
    return f"ROUTER_PUBLIC_IP:{_port_of(address)}"


def _listen_everywhere(address: str) -> str:
    wildcard = "[::]" if address.startswith("[") else "0.0.0.0"
    return f'set `listen = "{wildcard}:{_port_of(address)}"` in node.toml, then {RESTART}'


def _open_firewall(snapshot: Snapshot, port: str) -> str:
    outside = f"allow inbound TCP port {port} in any firewall in front of this machine, such as a cloud security group"
    if snapshot.host.firewall is None:
        return outside
    command = FIREWALL_COMMANDS[snapshot.host.firewall].format(port=port)
    return f"run `{command}`, and {outside}"


def _own_ip(snapshot: Snapshot) -> str:
    """This machine's address on the way to its peers, or a placeholder."""
    routes = snapshot.host.routes
    public = [route for route in routes if not _is_private(route.destination)]
    return next((route.source for route in (*public, *routes)), "HOST")


def _own_address(snapshot: Snapshot, daemon: DaemonInfo) -> str:
    ip = _own_ip(snapshot)
    return f"[{ip}]:{daemon.listening}" if ":" in ip else f"{ip}:{daemon.listening}"


def _is_reached(daemon: DaemonInfo, port: PortInfo) -> bool:
    return any(port.address in addresses for addresses in daemon.reached_by.values())


def _is_reached_by_name(daemon: DaemonInfo, port: PortInfo) -> bool:
    """Debian resolves a machine's own name to 127.0.1.1, although peers may get its real address."""
    return _is_reached(daemon, port) and host_of(port.address) not in ("localhost", *port.ips)


def _is_behind_nat(snapshot: Snapshot) -> bool:
    return any(_is_private(route.source) and not _is_private(route.destination) for route in snapshot.host.routes)


def _listens_everywhere(snapshot: Snapshot) -> bool:
    return snapshot.listen.rpartition(":")[0] in EVERY_INTERFACE


def _listens_toward_peers(snapshot: Snapshot) -> bool:
    return _listens_everywhere(snapshot) or _own_ip(snapshot) in snapshot.listen_port.ips


def _is_loopback(port: PortInfo) -> bool:
    return bool(port.ips) and all(ip_address(ip).is_loopback for ip in port.ips)


def _is_private(ip: str) -> bool:
    return any(ip_address(ip) in network for network in PRIVATE_NETWORKS)


def _port_of(address: str) -> str:
    return address.rpartition(":")[2]
