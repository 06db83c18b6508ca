"""Tests where this member's addresses lead, and how this machine reaches its peers.

It connects only to `listen` and to the addresses on this member's own card, without the proxy.
"""

import asyncio
import hashlib
import os
import shutil
import socket
from collections.abc import Iterable
from contextlib import suppress

from node.app.admin.doctor.congestion import read_congestion_control
from node.app.admin.doctor.snapshot import HostInfo, PortInfo, RouteInfo
from node.base.ports import LinkError
from node.edge.storage.identity import EVERY_INTERFACE
from node.edge.transport import Router, host_of
from node.edge.transport.probe import HandshakeFailed, presented_certificate

DIAL_TIMEOUT_S = 3.0
ANY_PORT = 9
"""Routes don't depend on the port, but connecting needs one."""
FIREWALLS = ("firewall-cmd", "ufw", "nft", "iptables")
"""Front ends come first, because they overwrite the rules of the others."""


def local_address(listen: str) -> str:
    """The address at which this machine reaches a daemon that listens on `listen`."""
    host, _, port = listen.rpartition(":")
    return f"127.0.0.1:{port}" if host in EVERY_INTERFACE else listen


async def probe_port(address: str) -> PortInfo:
    """Resolve the address, connect to it, and read the server's certificate."""
    if not host_of(address):
        return PortInfo(address, False, "expected host:port, such as 0.0.0.0:7400")
    router = Router()
    try:
        ips = await router.resolver.resolve(host_of(address))
    except LinkError as error:
        return PortInfo(address, False, str(error))
    is_local = any(map(_is_local, ips))
    try:
        certificate = await presented_certificate(router, address, DIAL_TIMEOUT_S)
    except HandshakeFailed:
        return PortInfo(address, True, "open", ips, is_local)
    except LinkError as error:
        return PortInfo(address, False, str(error), ips, is_local)
    return PortInfo(address, True, "open", ips, is_local, hashlib.sha256(certificate).hexdigest())


async def probe_host(peer_hosts: Iterable[str]) -> HostInfo:
    """Look up the routes to those of the hosts that are other machines. Sends nothing to them."""
    routes = await asyncio.gather(*map(_route, peer_hosts))
    # An ordinary user's PATH often lacks the administrator's programs.
    path = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
    firewall = next((program for program in FIREWALLS if shutil.which(program, path=path)), None)
    return HostInfo(tuple(route for route in routes if route is not None), firewall, read_congestion_control())


async def _route(host: str) -> RouteInfo | None:
    try:
        ips = await Router().resolver.resolve(host)
    except LinkError:
        return None
    if any(map(_is_local, ips)):
        return None
    for ip in ips:
        source = _source_ip(ip)
        if source is not None:
            return RouteInfo(ip, source)
    return None


def _is_local(ip: str) -> bool:
    """Whether the address belongs to this machine: only then can a socket be bound to it."""
    with suppress(OSError), _udp_socket(ip) as connection:
        connection.bind(socket.getaddrinfo(ip, 0)[0][4])
        return True
    return False


def _source_ip(ip: str) -> str | None:
    """The address from which this machine would connect to `ip`; None if it has no route."""
    with suppress(OSError), _udp_socket(ip) as connection:
        # Connecting a UDP socket only selects a route.
        connection.connect((ip, ANY_PORT))
        return str(connection.getsockname()[0])
    return None


def _udp_socket(ip: str) -> socket.socket:
    return socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET, socket.SOCK_DGRAM)
