"""TCP and TLS probes that check whether an address is reachable and who serves it."""

import asyncio
import contextlib
import socket
import ssl
import threading
from collections.abc import Collection


async def probe_tcp(address: str, timeout_s: float) -> str | None:
    """Connect to `host:port`. Returns None if that succeeds, else the reason for the failure."""
    connection = await _connect(address, timeout_s)
    if isinstance(connection, str):
        return connection
    connection.close()
    return None


async def proves(address: str, certificates: Collection[bytes], timeout_s: float) -> bool:
    """Whether the server at `host:port` completes a TLS handshake with one of these certificates (DER)."""
    connection = await _connect(address, timeout_s)
    if isinstance(connection, str):
        return False
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The certificate itself is compared. The handshake proves that the other side has its key.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    connection.setblocking(False)
    try:
        async with asyncio.timeout(timeout_s):
            _, writer = await asyncio.open_connection(sock=connection, ssl=context, server_hostname="")
    except OSError:
        connection.close()
        return False
    presented = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.transport.abort()
    return presented in certificates


async def _connect(address: str, timeout_s: float) -> socket.socket | str:
    """Connect to `host:port`. Returns the socket, or the reason for the failure.

    Uses a dedicated thread. The event loop resolves all host names on a few shared threads, so two members with
    unresponsive name servers could block all the others.
    """
    loop = asyncio.get_running_loop()
    answer: asyncio.Future[socket.socket | str] = loop.create_future()

    def deliver(result: socket.socket | str) -> None:
        if not answer.done():
            answer.set_result(result)
        elif not isinstance(result, str):
            result.close()

    def connect() -> None:
        host, _, port = address.rpartition(":")
        result: socket.socket | str
        try:
            result = socket.create_connection((host.strip("[]"), int(port)), timeout_s)
        except (OSError, ValueError) as error:
            # Python raises `ValueError` if a part of the host name is empty or too long.
            strerror = error.strerror if isinstance(error, OSError) else None
            result = strerror or str(error)
        # The event loop may be closed by now.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(deliver, result)

    threading.Thread(target=connect, name="probe_tcp", daemon=True).start()
    return await answer
