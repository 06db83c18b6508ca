"""An HTTP proxy: which hosts go through it, and how to open a tunnel with CONNECT (RFC 9110, section 9.3.6).

gRPC's own proxy support is not used. It obeys `no_proxy` from the environment, and takes the credentials as part of a
URL. Here they only ever go into the request, and errors quote nothing from the response, which might echo them.
"""

import asyncio
import base64
import ipaddress
import re
import socket
from dataclasses import dataclass, field

from node.base.ports import LinkError
from node.edge.transport.limits import PROXY_RESPONSE_BYTES_MAX

_AUTHORITY = re.compile(r"[A-Za-z0-9._\-:\[\]]+")
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})\b")
_HEADER_END = re.compile(rb"\r?\n\r?\n")


class ProxyUnreachable(LinkError):
    """No connection to the proxy itself could be opened."""


class ProxyLoginFailed(LinkError):
    """The proxy requires credentials, or rejects them."""


class ProxyDenied(LinkError):
    """The proxy's rules do not allow the destination."""


@dataclass(frozen=True, slots=True)
class Proxy:
    """The proxy for outbound connections."""

    address: str
    """`host:port`."""
    no_proxy: tuple[str, ...] = ()
    """Domains (with their subdomains), IP addresses and CIDR ranges that are reached directly."""
    credentials: bytes | None = field(default=None, repr=False)
    """`user:password`, for Basic authentication (RFC 7617)."""

    def is_used_for(self, host: str) -> bool:
        """Whether connections to a host go through the proxy. Names are not resolved, and loopback is always direct."""
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            name = "." + host.lower().rstrip(".")
            domains = ("." + entry.lower().lstrip("*").strip(".") for entry in ("localhost", *self.no_proxy))
            return not name.endswith(tuple(domains))
        return not address.is_loopback and not any(_is_in_range(address, entry) for entry in self.no_proxy)

    async def open_tunnel(self, connection: socket.socket, address: str) -> None:
        """Turn a connection to the proxy into one to `host:port`. Raises `OSError`, including `LinkError`."""
        if not _AUTHORITY.fullmatch(address):
            # Peers choose their addresses, and a line break would add headers to the request.
            raise LinkError("the address is not a valid host:port")
        lines = [f"CONNECT {address} HTTP/1.1", f"Host: {address}", "User-Agent: lepton"]
        if self.credentials is not None:
            lines.append(f"Proxy-Authorization: Basic {base64.b64encode(self.credentials).decode()}")
        await asyncio.get_running_loop().sock_sendall(connection, "\r\n".join([*lines, "", ""]).encode())
        status = await self._read_status(connection)
        if status in (401, 407):
            problem = "requires credentials" if self.credentials is None else "rejected the credentials"
            raise ProxyLoginFailed(
                f"the proxy {self.address} {problem} (HTTP {status}); "
                "put USER:PASSWORD in the file that proxy_credentials_file or --proxy-credentials-file names"
            )
        if status == 403:
            raise ProxyDenied(f"the proxy {self.address} does not allow CONNECT to {address} (HTTP 403)")
        if not 200 <= status < 300:
            raise LinkError(f"the proxy {self.address} could not connect to {address} (HTTP {status})")

    async def _read_status(self, connection: socket.socket) -> int:
        # In TLS the client speaks first, so this cannot consume any of the tunnel's bytes.
        response = b""
        while not _HEADER_END.search(response) and len(response) < PROXY_RESPONSE_BYTES_MAX:
            received = await asyncio.get_running_loop().sock_recv(connection, PROXY_RESPONSE_BYTES_MAX)
            if not received:
                break
            response += received
        status = _STATUS_LINE.match(response)
        if status is None or not _HEADER_END.search(response):
            raise LinkError(f"the proxy {self.address} sent no valid HTTP response; check its address")
        return int(status[1])


def _is_in_range(address: ipaddress.IPv4Address | ipaddress.IPv6Address, entry: str) -> bool:
    try:
        return address in ipaddress.ip_network(entry, strict=False)
    except ValueError:
        return False
