"""HTTP and SOCKS proxies and a slow, buffering TCP relay, all on loopback."""

import asyncio
import base64
import re
import socket
from contextlib import suppress

MBIT = 125_000
"""One megabit per second, in bytes per second."""


class Middlebox:
    """A server on a free port, for `async with`. Subclasses implement `handle`."""

    tls = None

    async def __aenter__(self):
        self._tasks, self._writers = [], []
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0, ssl=self.tls)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        # Let connections that are just being accepted reach `_accept`.
        await asyncio.sleep(0.01)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        for writer in self._writers:
            writer.transport.abort()
        await asyncio.sleep(0)

    def _accept(self, reader, writer):
        async def run():
            with suppress(OSError, asyncio.IncompleteReadError):
                await self.handle(reader, writer)
            writer.close()

        self._writers.append(writer)
        self._tasks.append(asyncio.create_task(run()))

    async def connect(self, port):
        # The limit is the relay's buffer: it accepts this much, however slowly it forwards.
        reader, writer = await asyncio.open_connection("127.0.0.1", port, limit=64 << 20)
        self._writers.append(writer)
        return reader, writer


class ConnectProxy(Middlebox):
    """Tunnels to the loopback ports in `routes`, by `host:port`. No other resolver knows those hosts."""

    def __init__(self, routes, credentials=None):
        self.routes, self.credentials = routes, credentials
        self.requests = []
        self.response = None
        """If set, it is sent instead of opening a tunnel."""
        self.carried = bytearray()

    async def handle(self, reader, writer):
        request = await reader.readuntil(b"\r\n\r\n")
        self.requests.append(request)
        port = self.routes.get(request.split()[1].decode())
        if self.response is not None:
            writer.write(self.response)
        elif (
            self.credentials
            and b"Proxy-Authorization: Basic %s\r\n" % base64.b64encode(self.credentials) not in request
        ):
            # Like Squid's error pages, this echoes the request.
            writer.write(b"HTTP/1.1 407 %s\r\n\r\n%s" % (request.replace(b"\r\n", b" "), request))
        elif port is None:
            writer.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
        else:
            far_reader, far_writer = await self.connect(port)
            writer.write(b"HTTP/1.0 200 Connection established\r\n\r\n")
            await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

    async def _copy(self, reader, writer):
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                self.carried += data
                writer.write(data)
                await writer.drain()
        writer.close()


class SocksProxy(ConnectProxy):
    """The same with SOCKS5 (RFC 1928 and 1929). `requests` has each `host:port`."""

    async def handle(self, reader, writer):
        _, method_count = await reader.readexactly(2)
        await reader.readexactly(method_count)
        writer.write(b"\5\2" if self.credentials else b"\5\0")
        if self.credentials:
            await reader.readexactly(1)
            is_known = b":".join([await self._text(reader), await self._text(reader)]) == self.credentials
            writer.write(b"\1\0" if is_known else b"\1\1")
        *_, kind = await reader.readexactly(4)
        host = (await self._text(reader)).decode() if kind == 3 else socket.inet_ntoa(await reader.readexactly(4))
        self.requests.append(f"{host}:{int.from_bytes(await reader.readexactly(2))}")
        far_reader, far_writer = await self.connect(self.routes[self.requests[-1]])
        writer.write(b"\5\0\0\1" + bytes(6))
        await asyncio.gather(self._copy(reader, far_writer), self._copy(far_reader, writer))

    async def _text(self, reader):
        return await reader.readexactly((await reader.readexactly(1))[0])


class SlowRelay(Middlebox):
    """Accepts data at any rate, and forwards it to `port` at `bytes_per_s` in each direction, over all connections."""

    def __init__(self, port, bytes_per_s):
        self.port, self.bytes_per_s = port, bytes_per_s
        self.is_dead = False
        self.backlog_max = 0
        """The most bytes that one connection had waiting."""
        self._directions = asyncio.Lock(), asyncio.Lock()

    async def handle(self, reader, writer):
        far_reader, far_writer = await self.connect(self.port)
        up, down = self._directions
        await asyncio.gather(self._copy(reader, far_writer, up), self._copy(far_reader, writer, down))

    async def _copy(self, reader, writer, direction):
        backlog = bytearray()
        arrived = asyncio.Event()

        async def receive():
            with suppress(OSError):
                while data := await reader.read(1 << 20):
                    backlog.extend(data)
                    self.backlog_max = max(self.backlog_max, len(backlog))
                    arrived.set()
            arrived.set()

        receiving = asyncio.create_task(receive())
        self._tasks.append(receiving)
        while backlog or not receiving.done():
            if not backlog:
                arrived.clear()
                await arrived.wait()
                continue
            size = min(len(backlog), self.bytes_per_s // 25)
            async with direction:
                await asyncio.sleep(size / self.bytes_per_s)
            if not self.is_dead and not writer.is_closing():
                writer.write(backlog[:size])
            del backlog[:size]
        if not self.is_dead:
            writer.close()


class LossyProxy(Middlebox):
    """A reverse proxy for `port` that loses requests and replies.

    `faults` maps the end of a path to what happens to its next requests. With `refused`, the request is not forwarded.
    With `timeout`, `cut` and `truncated`, it is, and the reply is lost.
    """

    def __init__(self, port):
        self.port, self.faults, self.paths = port, {}, []
        self.restart = None
        """If set, it is awaited when a reply is lost, and returns the new `port`."""

    async def handle(self, reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        length = re.search(rb"(?i)\r\ncontent-length: (\d+)", head)
        body = await reader.readexactly(int(length[1]) if length else 0)
        path = head.split()[1].decode()
        self.paths.append(path)
        fault = next((faults.pop(0) for end, faults in self.faults.items() if faults and path.endswith(end)), None)
        if fault == "refused":
            writer.write(b"HTTP/1.1 502 Bad Gateway\r\nConnection: close\r\n\r\n")
            return
        far_reader, far_writer = await self.connect(self.port)
        far_writer.write(head.replace(b"\r\n", b"\r\nConnection: close\r\n", 1) + body)
        reply = await far_reader.read()
        if fault is not None and self.restart is not None:
            self.port = await self.restart()
        timeout = b"HTTP/1.1 504 Gateway Timeout\r\nConnection: close\r\n\r\n"
        writer.write({None: reply, "timeout": timeout, "cut": b"", "truncated": reply[:-1]}[fault])
        await writer.drain()
