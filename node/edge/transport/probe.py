"""TCP and TLS probes that check whether an address is reachable and who serves it."""

import asyncio
import ssl
from collections.abc import Collection

from node.base.ports import LinkError
from node.edge.transport.router import Router


class HandshakeFailed(LinkError):
    """The server accepted the connection, but did not complete a TLS handshake."""


async def probe_tcp(router: Router, address: str, timeout_s: float) -> str | None:
    """Connect to `host:port`. Returns None if that succeeds, else the reason for the failure."""
    try:
        connection = await router.connect(address, timeout_s)
    except LinkError as error:
        return str(error)
    connection.close()
    return None


async def proves(router: Router, address: str, certificates: Collection[bytes], timeout_s: float) -> bool:
    """Whether the server at `host:port` completes a TLS handshake with one of these certificates (DER)."""
    try:
        return await presented_certificate(router, address, timeout_s) in certificates
    except LinkError:
        return False


async def presented_certificate(router: Router, address: str, timeout_s: float) -> bytes:
    """The certificate (DER) with which the server at `host:port` completes a TLS handshake. Raises `LinkError`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The caller compares the certificate itself. The handshake proves that the other side has its key.
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    connection = await router.connect(address, timeout_s)
    try:
        async with asyncio.timeout(timeout_s):
            _, writer = await asyncio.open_connection(sock=connection, ssl=context, server_hostname="")
    except OSError as error:
        connection.close()
        raise HandshakeFailed(f"the TLS handshake failed ({str(error) or type(error).__name__})") from error
    certificate: bytes = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.transport.abort()
    return certificate
