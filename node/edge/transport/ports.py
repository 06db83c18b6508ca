"""Finds free TCP ports on this machine."""

import secrets
import socket
from collections import deque
from contextlib import suppress
from pathlib import Path

_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
_LOW = 10_000
"""Lower ports are often used by well-known services."""
_OUTGOING = 32_768
"""The default start of Linux's ephemeral port range."""
_PORTS_MIN = 1_000
"""With fewer candidates than this, let the OS choose, since two members would soon collide."""
_TRIES = 100
_recent_ports: deque[int] = deque(maxlen=_PORTS_MIN // 2)
"""Recently returned ports. A local network allocates all its ports before binding any."""


def free_port() -> int:
    """Find an unused loopback port. Another process may take it before the caller binds it.

    Avoids the ephemeral range if possible, where an outgoing connection could take a daemon's port during a restart.
    """
    ports = _first_ephemeral_port() - _LOW
    for _ in range(_TRIES if ports >= _PORTS_MIN else 0):
        if (port := _LOW + secrets.randbelow(ports)) in _recent_ports:
            continue
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            _recent_ports.append(port)
            return port
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _first_ephemeral_port() -> int:
    try:
        return int(_RANGE.read_text().split()[0])
    except OSError, ValueError, IndexError:
        return _OUTGOING
