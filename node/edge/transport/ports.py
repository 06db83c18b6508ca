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
"""Linux uses ports from this one on for outgoing connections, by default."""
_PORTS_MIN = 1_000
"""If there are fewer ports to choose from, let the system choose, since two members would soon get the same."""
_TRIES = 100
_given: deque[int] = deque(maxlen=_PORTS_MIN // 2)
"""The ports that were found last. A local network asks for all its ports before it uses the first."""


def free_port() -> int:
    """Find a port of the loopback interface that nobody uses now. Another process may take it before the caller does.

    Avoids the ports that the system uses for outgoing connections, if possible. Otherwise one of those could take a
    daemon's port while the daemon is restarted.
    """
    ports = _first_outgoing() - _LOW
    for _ in range(_TRIES if ports >= _PORTS_MIN else 0):
        if (port := _LOW + secrets.randbelow(ports)) in _given:
            continue
        with socket.socket() as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            _given.append(port)
            return port
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def _first_outgoing() -> int:
    try:
        return int(_RANGE.read_text().split()[0])
    except (OSError, ValueError, IndexError):
        return _OUTGOING
