"""Links and probes through an HTTP proxy."""

import asyncio
import base64

import pytest

from node.base.ports import LinkError
from node.edge.transport import Proxy, ProxyDenied, ProxyLoginFailed, ProxyUnreachable, Router, free_port, proves
from tests.tools.middleboxes import ConnectProxy

CREDENTIALS = "DOMAIN\\lepton:p@ss:wörd/%41".encode()
PAYLOAD = b"a model update " * 70_000


async def serve_payload(peer, request):
    yield PAYLOAD


async def fetch(party, peer):
    return b"".join([chunk async for chunk in party.transport.fetch(peer.org, b"")])


async def test_a_proxied_member_sends_fetches_and_serves_without_exposing_plaintext(parties, monkeypatch):
    monkeypatch.setenv("no_proxy", "b.test")
    monkeypatch.setenv("https_proxy", f"http://127.0.0.1:{free_port()}")
    b = await parties.start("b", bulk_server=serve_payload)
    async with ConnectProxy({"b.test:443": b.transport.bound_port}, CREDENTIALS) as server:
        proxy = Proxy(server.address, credentials=CREDENTIALS)
        a = await parties.start("a", proxy=proxy, bulk_server=serve_payload)
        a.members.where[b.org] = ("b.test:443",)
        parties.introduce(a, b, dial=False)
        await a.linked(b)

        a.transport.send(b.org, b"a consensus vote")
        await b.heard.until(lambda: b.heard.messages == [(a.org, b"a consensus vote")])
        assert await asyncio.gather(fetch(a, b), fetch(b, a)) == [PAYLOAD, PAYLOAD]
        assert await proves(Router(proxy), "b.test:443", [b.tls.certificate], 10)

        assert len(server.carried) > 2 * len(PAYLOAD)
        assert b"a model update" not in server.carried
        assert b"a consensus vote" not in server.carried
    await a.heard.until(lambda: a.heard.links[-1] == (b.org, False))


async def test_a_proxy_cannot_redirect_a_link_to_another_member(parties):
    b, c = await parties.start("b"), await parties.start("c")
    async with ConnectProxy({"b.test:443": c.transport.bound_port}) as server:
        a = await parties.start("a", proxy=Proxy(server.address))
        a.members.where[b.org] = ("b.test:443",)
        parties.introduce(a, b, c, dial=False)
        while not a.transport.health().links[0].failure:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

        assert "CERTIFICATE_VERIFY_FAILED" in a.transport.health().links[0].failure
        assert a.heard.links == []


async def test_a_failed_login_is_not_repeated_and_does_not_reveal_the_credentials():
    async with ConnectProxy({}, CREDENTIALS) as server:
        proxy = Proxy(server.address, credentials=b"me:secret")
        router = Router(proxy)
        for address in ("b.test:443", "c.test:443"):
            with pytest.raises(ProxyLoginFailed, match="rejected") as caught:
                await router.connect(address)

    assert len(server.requests) == 1
    for secret in ("secret", base64.b64encode(b"me:secret").decode()):
        assert secret not in f"{caught.value} {proxy!r}"


@pytest.mark.parametrize(("credentials", "message"), [(None, "requires credentials"), (CREDENTIALS, "rejected")])
async def test_a_destination_that_gets_407_does_not_cut_off_other_peers(parties, credentials, message):
    """Squid answers 407 if its rules want a login, or another user, for just this destination."""
    b = await parties.start("b")
    async with ConnectProxy({"b.test:443": b.transport.bound_port}, credentials) as server:
        router = Router(Proxy(server.address, credentials=credentials))
        if credentials is not None:
            (await router.connect("b.test:443")).close()
        server.response = b"HTTP/1.1 407 No\r\n\r\n"
        with pytest.raises(ProxyLoginFailed, match=message):
            await router.connect("c.test:443")
        server.response = None

        assert await proves(router, "b.test:443", [b.tls.certificate], 10)


async def test_after_a_password_change_each_known_address_is_tried_only_once(parties):
    b = await parties.start("b")
    async with ConnectProxy({"b.test:443": b.transport.bound_port}, CREDENTIALS) as server:
        router = Router(Proxy(server.address, credentials=CREDENTIALS))
        (await router.connect("b.test:443")).close()
        server.credentials = b"me:changed"
        for _ in range(3):
            with pytest.raises(ProxyLoginFailed):
                await router.connect("b.test:443")

    assert len(server.requests) == 2


@pytest.mark.parametrize(
    ("response", "kind", "message"),
    [
        (b"HTTP/1.1 403 No\r\n\r\n", ProxyDenied, "does not allow CONNECT to b.test:443"),
        (b"HTTP/1.1 503 \x1b[2J\r\n\r\n", LinkError, r"could not connect to b.test:443 \(HTTP 503\)$"),
        (b"HTTP/1.1 302 Found\n\n", LinkError, "HTTP 302"),
        (b"SSH-2.0-OpenSSH\r\n", LinkError, "no valid HTTP response"),
        (b"", LinkError, "no valid HTTP response"),
        (b"HTTP/1.1 200 OK\r\n" + b"x" * 100_000, LinkError, "no valid HTTP response"),
    ],
    ids=["denied", "unavailable", "redirect", "not-http", "closed", "endless"],
)
async def test_a_failed_tunnel_is_explained(response, kind, message):
    async with ConnectProxy({}) as server:
        server.response = response
        with pytest.raises(kind, match=message):
            await Router(Proxy(server.address)).connect("b.test:443")


async def test_an_unreachable_proxy_is_named():
    with pytest.raises(ProxyUnreachable, match="Connection refused"):
        await Router(Proxy(f"127.0.0.1:{free_port()}")).connect("b.test:443")


async def test_an_address_cannot_add_headers_to_the_request():
    async with ConnectProxy({}) as server:
        with pytest.raises(LinkError, match="not a valid host:port"):
            await Router(Proxy(server.address)).connect("b.test:443 HTTP/1.1\r\nCookie: b.test:443")

    assert server.requests == []


def test_no_proxy_matches_domains_addresses_and_ranges():
    proxy = Proxy("proxy.test:3128", ("North.test", "*.east.test", ".west.test", "10.0.0.0/8", "192.0.2.7", "fd00::/8"))
    direct = ["north.test", "a.NORTH.test.", "a.east.test", "west.test", "10.1.2.3", "192.0.2.7", "fd00::1"]
    loopback = ["localhost", "127.0.0.2", "::1"]
    proxied = ["farnorth.test", "north.test.example", "10.0.0.0.test", "192.0.2.70", "2001:db8::1"]

    assert [host for host in direct + loopback + proxied if proxy.is_used_for(host)] == proxied
