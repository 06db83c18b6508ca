"""A `LocalCluster` that Lepton starts is closed to the machine's other users."""

import asyncio
import json
import ssl
from contextlib import suppress

import psutil
import pytest
from distributed import Security

from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.dask.engine import RECORDS, DaskEngine
from node.edge.compute.dask.localcluster import secured
from node.edge.compute.settings import Compute


def listening(pid):
    root = psutil.Process(pid)
    sockets = [one for process in (root, *root.children(recursive=True)) for one in process.net_connections()]
    return [one.laddr for one in sockets if one.status == psutil.CONN_LISTEN]


async def first_byte(ip, port, context):
    """Dask greets every client that it accepts, and an HTTP server would answer the request."""
    with suppress(ConnectionError, ssl.SSLError):
        reader, writer = await asyncio.open_connection(ip, port, ssl=context)
        try:
            writer.write(b"GET /health HTTP/1.0\r\n\r\n" if context is None else b"")
            return await reader.read(1)
        finally:
            writer.transport.abort()
    return b""


async def own_context(folder):
    """The member's own credentials, which it saves shortly after the start."""
    while not (folder / RECORDS).exists() or not (left := json.loads((folder / RECORDS).read_text())["left"]):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    return Security(**left["tls"]).get_connection_args("client")["ssl_context"]


async def test_every_port_requires_the_certificate(tmp_path):
    terms = Compute(cluster="distributed.LocalCluster", arguments={"n_workers": 1}, cpu=1, memory_mb=1000)
    engine, found = DaskEngine(terms, tmp_path, lambda _program: False), []
    program = WorkProgram("test", "def run(item, data, config): return item")
    anonymous, foreign = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
        Security.temporary().get_connection_args("client")["ssl_context"],
    )
    for context in (anonymous, foreign):
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        await engine.run(WorkRange(program, [7], needs=Resources(1, 200 << 20)), found.append)
        ports = listening(engine.pid)
        assert [ip for ip, _ in ports] == ["127.0.0.1"] * 3, "the scheduler, a nanny and a worker, and no HTTP server"
        own = await own_context(tmp_path)
        for ip, port in ports:
            # Without TLS, the most that comes back is a TLS alert.
            assert await first_byte(ip, port, None) in (b"", b"\x15")
            assert await first_byte(ip, port, anonymous) == b""
            assert await first_byte(ip, port, foreign) == b""
            assert await first_byte(ip, port, own) != b""
    finally:
        await engine.close()

    assert found[0].value == 7
    assert (tmp_path / RECORDS).stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("arguments", [{"security": False}, {"protocol": "tcp"}, {"host": "tcp://127.0.0.1"}])
def test_the_operator_can_choose_plaintext(arguments):
    assert not secured(arguments)[0].get("security")


def test_the_operator_can_ask_for_the_dashboard():
    options, config = secured({"dashboard_address": "127.0.0.1:8787"})

    assert options == {"dashboard_address": "127.0.0.1:8787", "security": True}
    assert set(config) == {"distributed.worker.http.routes", "distributed.worker.preload"}
