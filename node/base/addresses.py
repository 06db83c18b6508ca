"""The syntax of network addresses."""

import ipaddress
import re

HOST_CHARACTERS_MAX = 253
_HOST = re.compile(r"[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*\.?")
_PORT = re.compile(r"[0-9]{1,5}")


def is_address(address: str) -> bool:
    """Whether the text is `host:port`, where the host is a name, an IPv4 address, or an IPv6 address in brackets."""
    host, _, port = address.rpartition(":")
    if not _PORT.fullmatch(port) or not 0 < int(port) < 1 << 16:
        return False
    if not host.startswith("["):
        return len(host) <= HOST_CHARACTERS_MAX and _HOST.fullmatch(host) is not None
    try:
        # A scope id names a network interface of one machine, so others cannot use it.
        return host.endswith("]") and ipaddress.IPv6Address(host[1:-1]).scope_id is None
    except ValueError:
        return False


def is_loopback(address: str) -> bool:
    """Whether `host:port` can only mean the machine that uses it. No name is resolved."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower().removesuffix(".").rpartition(".")[2] == "localhost"
