"""Opens all outbound connections to other members, directly or through the proxy."""

import asyncio
import os
import socket
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import grpc

from node.base.ports import LinkError
from node.edge.transport.credentials import Options
from node.edge.transport.limits import CONNECT_TIMEOUT_S, PROXY_LOGIN_RETRY_S, PROXY_TIMEOUT_S, TUNNEL_READ_BYTES
from node.edge.transport.proxy import Proxy, ProxyLoginFailed, ProxyUnreachable
from node.edge.transport.resolver import Resolver
from node.edge.transport.session import settle


class Router:
    """Connects to `host:port` addresses. DNS, TCP and the proxy have separate timeouts. Use it on one event loop."""

    def __init__(self, proxy: Proxy | None = None) -> None:
        self.resolver = Resolver()
        self._proxy = proxy
        self._login_failure = ""
        self._login_retry_s = 0.0
        self._accepted: set[str] = set()
        """The addresses for which the proxy accepted the last login, and which a pause therefore doesn't affect.

        A proxy may reject a valid login for just one destination, and a peer must not cut off the others that way.
        """

    def proxy_for(self, address: str) -> Proxy | None:
        """The proxy through which the address is reached; None if it is reached directly."""
        return self._proxy if self._proxy is not None and self._proxy.is_used_for(host_of(address)) else None

    async def connect(self, address: str, timeout_s: float = CONNECT_TIMEOUT_S) -> socket.socket:
        """Open a TCP connection or a tunnel. `timeout_s` is for each TCP attempt. Raises `LinkError`."""
        proxy = self.proxy_for(address)
        if proxy is None:
            return await self._connect_directly(address, timeout_s)
        if time.monotonic() < self._login_retry_s and address not in self._accepted:
            raise ProxyLoginFailed(self._login_failure)
        try:
            connection = await self._connect_directly(proxy.address, timeout_s)
        except LinkError as error:
            raise ProxyUnreachable(f"the proxy {proxy.address} is unreachable ({error})") from error
        try:
            await self._open_tunnel(proxy, connection, address)
        except BaseException:
            connection.close()
            raise
        return connection

    @asynccontextmanager
    async def channel(self, address: str, credentials: Any, options: Options) -> AsyncIterator[Any]:
        """A gRPC channel for one connection, with TLS from end to end. Raises `LinkError`."""
        if self.proxy_for(address) is None:
            target = _grpc_target(await self.resolver.resolve(host_of(address)), _port_of(address))
            async with grpc.aio.secure_channel(target, credentials, options=options) as channel:
                yield channel
            return
        # gRPC cannot adopt a socket, so it connects to a loopback port that leads to the tunnel.
        with await self.connect(address) as tunnel, _loopback_listener() as listener:
            target = _grpc_target(["127.0.0.1"], listener.getsockname()[1])
            forwarding = asyncio.create_task(_forward(listener, tunnel))
            try:
                async with grpc.aio.secure_channel(target, credentials, options=options) as channel:
                    yield channel
            finally:
                await settle([forwarding])

    async def _open_tunnel(self, proxy: Proxy, connection: socket.socket, address: str) -> None:
        try:
            async with asyncio.timeout(PROXY_TIMEOUT_S):
                await proxy.open_tunnel(connection, address)
        except ProxyLoginFailed as error:
            self._accepted.discard(address)
            # Without credentials, there is no account that could be locked.
            if proxy.credentials is not None:
                self._login_failure, self._login_retry_s = str(error), time.monotonic() + PROXY_LOGIN_RETRY_S
            raise
        except LinkError:
            raise
        except OSError as error:
            reason = _reason(error, PROXY_TIMEOUT_S)
            raise LinkError(f"the proxy {proxy.address} did not connect to {address} ({reason})") from error
        self._accepted.add(address)

    async def _connect_directly(self, address: str, timeout_s: float) -> socket.socket:
        port, reason = _port_of(address), ""
        for ip in await self.resolver.resolve(host_of(address)):
            try:
                return await _connect_tcp(ip, port, timeout_s)
            except OSError as error:
                reason = _reason(error, timeout_s)
        raise LinkError(reason)


def host_of(address: str) -> str:
    """The host in `host:port`, without the brackets of an IPv6 address."""
    return address.rpartition(":")[0].strip("[]")


def _port_of(address: str) -> int:
    port = address.rpartition(":")[2]
    if not (port.isascii() and port.isdigit() and len(port) <= 5 and int(port) < 1 << 16):
        raise LinkError("expected host:port, such as 0.0.0.0:7400")
    return int(port)


def _grpc_target(ips: Sequence[str], port: int) -> str:
    """A target whose addresses gRPC tries concurrently (RFC 8305). It has one family, so a mixed list is all IPv6."""
    if not any(":" in ip for ip in ips):
        return "ipv4:" + ",".join(f"{ip}:{port}" for ip in ips)
    # The target is a URI, so the "%" before a scope id is escaped (RFC 6874).
    return "ipv6:" + ",".join(f"[{ip.replace('%', '%25') if ':' in ip else '::ffff:' + ip}]:{port}" for ip in ips)


def _reason(error: OSError, timeout_s: float) -> str:
    return os.strerror(error.errno) if error.errno else str(error) or f"no answer within {timeout_s:g} s"


async def _connect_tcp(ip: str, port: int, timeout_s: float) -> socket.socket:
    connection = socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET)
    try:
        connection.setblocking(False)
        async with asyncio.timeout(timeout_s):
            await asyncio.get_running_loop().sock_connect(connection, (ip, port))
    except BaseException:
        connection.close()
        raise
    return connection


def _loopback_listener() -> socket.socket:
    try:
        listener = socket.create_server(("127.0.0.1", 0))
    except OSError as error:
        raise LinkError(f"cannot open a loopback port for the proxy's tunnel ({error.strerror})") from error
    listener.setblocking(False)
    return listener


async def _forward(listener: socket.socket, tunnel: socket.socket) -> None:
    """Accept one connection, and copy between it and the tunnel until either ends."""
    with listener:
        local, _ = await asyncio.get_running_loop().sock_accept(listener)
    with local:
        for connection in (local, tunnel):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        copies = [asyncio.create_task(_copy(local, tunnel)), asyncio.create_task(_copy(tunnel, local))]
        try:
            await asyncio.wait(copies, return_when=asyncio.FIRST_COMPLETED)
        finally:
            await settle(copies)


async def _copy(source: socket.socket, target: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    with suppress(OSError):
        while received := await loop.sock_recv(source, TUNNEL_READ_BYTES):
            await loop.sock_sendall(target, received)
            # Neither call yields to the event loop while its socket is ready.
            await asyncio.sleep(0)
