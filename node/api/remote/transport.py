"""The way to a server: its proxy and the trusted certificates, chosen as curl does. No error quotes a proxy's URL."""

import re
import ssl
import urllib.request
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address, ip_network
from typing import Any, Final
from urllib.parse import urlsplit

import httpx2

from node.api.errors import InvalidArgument
from node.api.remote.logins import Login
from node.base.certificates import verifying_like_curl

_ADVICE: Final = "Set HTTPS_PROXY to an http://, https:// or socks5:// address, or add the server to NO_PROXY"


class _SocksTransport(httpx2.AsyncHTTPTransport):
    """After a failed handshake, httpx2 leaves the socket open, and doesn't say what was malformed."""

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        from socksio import SOCKSError

        stream: Any = None

        async def close_after_failed_handshake(event: str, info: dict[str, Any]) -> None:
            nonlocal stream
            if event.endswith("setup_socks5_connection.started"):
                stream = info["stream"]
            elif event.endswith("setup_socks5_connection.failed"):
                await stream.aclose()
                if isinstance(info["exception"].__cause__, SOCKSError):
                    raise httpx2.ProxyError("its proxy did not reply as a SOCKS5 proxy does")

        request.extensions["trace"] = close_after_failed_handshake
        return await super().handle_async_request(request)


def transport_for(login: Login) -> httpx2.AsyncHTTPTransport:
    """Raises `InvalidArgument` if the certificates or the proxy that this server needs cannot be used."""
    verify, address = _tls_context(login), _proxy_address(login.url)
    if address is None:
        return httpx2.AsyncHTTPTransport(verify)
    scheme, _, rest = address.rpartition("://")
    # GNOME's proxy settings export `socks://`.
    scheme = {"": "http", "socks": "socks5"}.get(scheme.lower(), scheme.lower())
    proxy_tls = _proxy_tls_context(login) if scheme == "https" else None
    try:
        proxy = httpx2.Proxy(f"{scheme}://{rest}", ssl_context=proxy_tls)
    except ValueError, httpx2.InvalidURL:
        raise InvalidArgument(f"the proxy in HTTPS_PROXY or ALL_PROXY is not supported. {_ADVICE}") from None
    if not scheme.startswith("socks"):
        return httpx2.AsyncHTTPTransport(verify, proxy=proxy)
    try:
        return _SocksTransport(verify, proxy=proxy)
    except ImportError as error:
        raise InvalidArgument("a SOCKS proxy needs another package. Install it: pip install socksio") from error


def route_advice(url: str) -> str:
    """What to check if no connection to this server can be made."""
    if _proxy_address(url) is None:
        return "Check the address and your network"
    return "The connection goes through a proxy: check HTTPS_PROXY and ALL_PROXY, or add the server to NO_PROXY"


def _tls_context(login: Login) -> ssl.SSLContext:
    ca_file = login.ca_file
    try:
        context = ssl.create_default_context(cafile=ca_file) if ca_file else httpx2.create_ssl_context()
    except OSError as error:
        source = ca_file or "SSL_CERT_FILE"
        problem = f"cannot read certificates in PEM format from {source}: {error.strerror}"
        if isinstance(error, ssl.SSLError):
            problem += ". Export them as Base-64 X.509, or convert a binary file with: openssl x509 -inform DER"
        raise InvalidArgument(problem) from error
    return verifying_like_curl(context)


def _proxy_tls_context(login: Login) -> ssl.SSLContext:
    """Trusts the system's authorities too, because the proxy need not belong to the server's organisation."""
    context = _tls_context(replace(login, ca_file=None))
    if login.ca_file:
        context.load_verify_locations(login.ca_file)
    return context


def _proxy_address(url: str) -> str | None:
    """From the environment, or else from the settings of Windows or macOS."""
    parts = urlsplit(url)
    if parts.scheme != "https":
        # A proxy would see a token that is sent over plain HTTP.
        return None
    host, proxies = parts.hostname or "", urllib.request.getproxies()
    exemptions = re.findall(r"[^,\s]+", proxies.get("no", "").lower())
    if any(_exempts(entry, host, parts.port or 443) for entry in exemptions):
        return None
    if not urllib.request.getproxies_environment() and urllib.request.proxy_bypass(host):
        return None
    return proxies.get("https") or proxies.get("all")


def _exempts(entry: str, host: str, port: int) -> bool:
    """Whether an entry of `NO_PROXY` covers a server. Unlike in curl, it may also have a scheme, a port or `*.`."""
    if entry == "*":
        return True
    entry = entry.removeprefix("https://").removeprefix("all://")
    for name in (entry, entry.removesuffix(f":{port}")):
        with suppress(ValueError):
            if ip_address(host) in ip_network(re.sub(r"[\[\]]", "", name), strict=False):
                return True
    with suppress(ValueError):
        ip_address(host)
        return False
    domain = entry.removesuffix(f":{port}").lstrip("*").strip(".")
    return f".{host.rstrip('.')}".endswith(f".{domain}")
