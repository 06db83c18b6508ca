"""Limits unauthenticated ("stranger") connections to a gRPC port, so that they cannot exhaust its connection limit.

gRPC only limits the total, and does not expose connections without a call to Python. Each is still a socket of this
process, so this module counts sockets by source network and closes the excess: the network with the most connections
loses its oldest first.
"""

import asyncio
import errno
import ipaddress
import os
import socket
import stat
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple
from urllib.parse import unquote

from node.edge.transport.allowance import select_evictions
from node.edge.transport.limits import CONNECTION_COUNT_DELAY_S, UNAUTHENTICATED_MAX, UNAUTHENTICATED_PER_NETWORK_MAX

_DESCRIPTORS = "/dev/fd"
"""Lists the open files of this process, on Linux and macOS."""
_IPV6_NETWORK_BITS = 48
"""IPv6 addresses are counted by /48 networks, usually the most that a provider gives to one customer. /64 networks
would be too small, since a customer has many."""


class RemoteAddress(NamedTuple):
    """The other end of a connection."""

    host: str
    port: int

    @property
    def network(self) -> str:
        """The unit that limits count: an IPv4 address, or the /48 network of an IPv6 address."""
        try:
            address = ipaddress.ip_address(self.host)
        except ValueError:
            return self.host
        if address.version == 4:
            return str(address)
        return str(ipaddress.ip_network((int(address), _IPV6_NETWORK_BITS), strict=False))


def parse_address(peer: str) -> RemoteAddress:
    """Parse a gRPC peer name, such as `ipv4:192.0.2.7:4711` or `ipv6:%5B::1%5D:4711`."""
    kind, _, rest = peer.partition(":")
    host, _, port = unquote(rest).rpartition(":")
    return _normalised(host.strip("[]"), int(port)) if port.isdecimal() else RemoteAddress(kind, 0)


_sessions: Counter[RemoteAddress] = Counter()
"""Member sessions per connection. Process-wide, like the sockets: two listeners may use the same port on different
addresses, and must not mistake each other's members for strangers.
"""


@contextmanager
def session_on(peer: str) -> Iterator[None]:
    """Mark a connection (by its name in gRPC) as a member's, so that it does not count as a stranger's."""
    address = parse_address(peer)
    _sessions[address] += 1
    try:
        yield
    finally:
        _sessions[address] -= 1
        if not _sessions[address]:
            del _sessions[address]


class UnauthenticatedLimit:
    """Limits the connections to one listening port that have no member's session."""

    def __init__(self) -> None:
        self._port = 0
        self._loop: asyncio.AbstractEventLoop | None = None
        self._count_due = False
        self._strangers: tuple[RemoteAddress, ...] = ()
        """Oldest first."""

    def start(self, port: int) -> None:
        """Watch this port on the running loop."""
        self._port, self._loop = port, asyncio.get_running_loop()

    def close(self) -> None:
        """Stop watching."""
        self._loop = None

    def connected(self) -> None:
        """Record a new connection. gRPC calls this on its own thread."""
        loop = self._loop
        if loop is not None and not loop.is_closed():
            loop.call_soon_threadsafe(self._connected)

    def _connected(self) -> None:
        if self._loop is not None and not self._count_due:
            self._count_due = True
            self._loop.call_later(CONNECTION_COUNT_DELAY_S, self._count)

    def _count(self) -> None:
        self._count_due = False
        if self._loop is None:
            return
        open_now = dict.fromkeys(address for _, address in _connections(self._port) if address not in _sessions)
        still_open = [address for address in self._strangers if address in open_now]
        self._strangers = tuple(dict.fromkeys([*still_open, *open_now]))
        surplus = select_evictions(
            self._strangers,
            lambda address: address.network,
            each_max=UNAUTHENTICATED_PER_NETWORK_MAX,
            all_max=UNAUTHENTICATED_MAX,
        )
        if surplus:
            for connection, address in _connections(self._port):
                if address in surplus:
                    # gRPC then closes its socket. It may have done so already.
                    with suppress(OSError):
                        connection.shutdown(socket.SHUT_RDWR)


def _connections(port: int) -> Iterator[tuple[socket.socket, RemoteAddress]]:
    """Yield the incoming connections at this port, each with a duplicate of gRPC's socket.

    Only a duplicate is safe to use: gRPC may close its socket at any time, and another file may get the same
    descriptor.
    """
    for descriptor in os.listdir(_DESCRIPTORS):
        # Ignore files that were closed meanwhile, and sockets that are not connected.
        with suppress(OSError), _copy(int(descriptor)) as copy:
            match copy.getsockname():
                case (str(), int(own_port), *_) if own_port == port:
                    host, other_port, *_ = copy.getpeername()
                    yield copy, _normalised(host, other_port)


def _copy(descriptor: int) -> socket.socket:
    """Duplicate a socket's descriptor. Raises `OSError` if it is not a socket."""
    if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        # Closing a duplicate of a file descriptor would release this process's POSIX locks on the file. Other SQLite
        # readers could then truncate the ledger's shared memory while the daemon has it mapped.
        raise OSError(errno.ENOTSOCK, os.strerror(errno.ENOTSOCK))
    copy = os.dup(descriptor)
    try:
        return socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise


def _normalised(host: str, port: int) -> RemoteAddress:
    """Normalise an address: remove the interface's name, and convert IPv4 addresses in IPv6 form."""
    try:
        address = ipaddress.IPv6Address(host.partition("%")[0])
    except ValueError:
        return RemoteAddress(host, port)
    return RemoteAddress(str(address.ipv4_mapped or address), port)
