"""Name resolution, with a replacement for the system's resolver. `scripts/test --with networks` tests the real one."""

import asyncio
import socket
import threading

import pytest

from node.base.ports import LinkError
from node.edge.transport.resolver import Resolver
from node.edge.transport.router import _grpc_target


class NameServer:
    def __init__(self):
        self.answer = threading.Event()
        self.queries = []

    def __call__(self, host, port, **_):
        self.queries.append(host)
        if host == "slow.test":
            self.answer.wait(30)
        if host == "unknown.test":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        if host == "fe80::1%eth0":
            return [(0, 0, 0, "", ("fe80::1", 0, 0, 12))]
        return [(0, 0, 0, "", (ip, 0)) for ip in (["::1", "127.0.0.1"] if host == "dual.test" else ["127.0.0.1"])]


@pytest.fixture
def names(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server)
    yield server
    server.answer.set()


async def test_a_slow_lookup_is_shared_and_cached_and_delays_no_other(names):
    resolver = Resolver()
    impatient, patient = (asyncio.create_task(resolver.resolve("slow.test")) for _ in range(2))
    assert await resolver.resolve("fast.test") == ("127.0.0.1",)
    impatient.cancel()
    await asyncio.sleep(0.3)
    names.answer.set()

    assert await patient == await resolver.resolve("slow.test") == ("127.0.0.1",)
    assert names.queries.count("slow.test") == 1


async def test_a_failed_lookup_is_explained_and_not_cached(names):
    resolver = Resolver()
    for _ in range(2):
        with pytest.raises(LinkError, match=r"DNS lookup of unknown.test failed \(Name or service not known\)"):
            await resolver.resolve("unknown.test")

    assert len(names.queries) == 2


async def test_a_link_local_address_keeps_its_scope_id(names):
    ips = await Resolver().resolve("fe80::1%eth0")

    assert ips == ("fe80::1%12",)
    assert _grpc_target(ips, 7400) == "ipv6:[fe80::1%2512]:7400"


async def test_a_link_falls_back_from_ipv6_to_ipv4(parties, names):
    a, b = await parties.start("a"), await parties.start("b")
    a.members.where[b.org] = (f"dual.test:{b.transport.bound_port}",)
    parties.introduce(a, b, dial=False)

    await a.linked(b)
