"""Private certificate authorities and proxy variables, compared with curl where it is installed."""

import asyncio
import os
import shutil
import socket
import ssl
from types import SimpleNamespace

import pytest

from node.api import DaemonUnreachable, InvalidArgument
from node.api.remote import RemoteError, RemoteMember, transport
from tests.tools.middleboxes import ConnectProxy, Middlebox, SocksProxy
from tests.tools.remote_user import use_laptop, web_server, write_certificate, write_chain
from tests.unit.api.test_remote_connection import IDENTITY, identifies

pytestmark = pytest.mark.tier("ci")

NAME = "lepton.north.test"


@pytest.fixture
async def net(monkeypatch, tmp_path):
    use_laptop(monkeypatch, tmp_path / "laptop")
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setattr(transport.urllib.request, "getproxies", transport.urllib.request.getproxies_environment)
    with web_server(identifies, write_chain(tmp_path)) as (url, _):
        port = int(url.rpartition(":")[2])
        routes = {f"{host}:{port}": port for host in ("127.0.0.1", NAME)}
        async with ConnectProxy(routes) as http, SocksProxy(routes, b"ana:p@ss") as socks:

            def use(**variables):
                for name, value in variables.items():
                    monkeypatch.setenv(name, value.format(http=http.address, socks=f"ana:p%40ss@{socks.address}"))

            yield SimpleNamespace(url=url, port=port, http=http, socks=socks, use=use, ca_file=tmp_path / "issuing.pem")


async def whoami(url, ca_file):
    async with RemoteMember(url, token="secret", ca_file=ca_file) as member:
        return await member.whoami()


async def curl_succeeds(net, url, ca_file):
    options = ("-q", "-s", "-o", os.devnull, "-d", "", "--cacert", ca_file, "--resolve", f"{NAME}:{net.port}:127.0.0.1")
    return await (await asyncio.create_subprocess_exec("curl", *options, url)).wait() == 0


@pytest.mark.parametrize(("name", "is_trusted"), [("root", True), ("issuing", True), ("other", False)])
async def test_the_root_or_the_issuing_authority_can_be_the_ca_file(net, tmp_path, name, is_trusted):
    write_certificate(tmp_path / "other.pem")
    ca_file = tmp_path / f"{name}.pem"

    if is_trusted:
        assert await whoami(net.url, ca_file) == IDENTITY
    else:
        with pytest.raises(RemoteError, match="cannot verify the certificate"):
            await whoami(net.url, ca_file)
    if shutil.which("curl"):
        assert await curl_succeeds(net, net.url, ca_file) == is_trusted


@pytest.mark.parametrize(
    ("variables", "counts"),
    [
        ({"ALL_PROXY": "socks5://{socks}"}, (0, 1)),
        ({"https_proxy": "socks5h://{socks}", "HTTPS_PROXY": "{http}"}, (0, 1)),
        ({"HTTPS_PROXY": "{http}", "all_proxy": "socks4://{socks}"}, (1, 0)),
        ({"http_proxy": "socks4://{socks}"}, (0, 0)),
        ({"ALL_PROXY": "socks4://{socks}", "NO_PROXY": "south.test, 127.0.0.1"}, (0, 0)),
        ({"ALL_PROXY": "socks5://{socks}", "no_proxy": "*"}, (0, 0)),
        ({"ALL_PROXY": "http://{http}", "no_proxy": "0.0.1"}, (1, 0)),
    ],
)
async def test_the_proxy_is_the_one_that_curl_takes(net, variables, counts):
    net.use(**variables)

    assert await whoami(net.url, net.ca_file) == IDENTITY
    assert (len(net.http.requests), len(net.socks.requests)) == counts
    assert b"secret" not in net.http.carried + net.socks.carried
    if shutil.which("curl"):
        assert await curl_succeeds(net, net.url, net.ca_file)
        assert (len(net.http.requests), len(net.socks.requests)) == tuple(2 * count for count in counts)


@pytest.mark.parametrize(
    ("entry", "is_exempt"),
    [("North.test", True), (".north.test", True), (f".{NAME}", True), ("orth.test", False), ("lepton", False)],
)
async def test_a_domain_is_exempt_as_in_curl(net, entry, is_exempt):
    net.use(ALL_PROXY="socks5h://{socks}", NO_PROXY=entry)
    url = f"https://{NAME}:{net.port}"

    assert (transport._proxy_address(url) is None) == is_exempt
    if shutil.which("curl"):
        assert await curl_succeeds(net, url, net.ca_file)
        assert (not net.socks.requests) == is_exempt
    if not is_exempt:
        assert await whoami(url, net.ca_file) == IDENTITY


@pytest.mark.parametrize(
    ("entry", "host", "is_exempt"),
    [
        ("10.0.0.0/8", "10.1.2.3", True),
        ("10.0.0.0/16", "10.1.2.3", False),
        ("10.1.2.3:443", "10.1.2.3", True),
        ("[2001:db8::7]", "2001:db8::7", True),
        ("2001:db8::/32", "2001:db8::7", True),
        ("10.0.0.0/8", "2001:db8::7", False),
        ("*.north.test", NAME, True),
        (f"https://{NAME}", NAME, True),
        (f"{NAME}:443", NAME, True),
        (f"{NAME}:8443", NAME, False),
        (".", NAME, False),
    ],
)
def test_ranges_ports_and_wildcards_exempt_a_server(entry, host, is_exempt):
    assert transport._exempts(entry, host, 443) == is_exempt


@pytest.mark.parametrize("address", ["socks4://ana:hunter2@127.0.0.1:1", "http://ana:hunter2@127.0.0.1:port"])
async def test_an_unusable_proxy_is_explained_without_its_password(net, address):
    net.use(ALL_PROXY=address)

    with pytest.raises(InvalidArgument, match="NO_PROXY") as refusal:
        await whoami(net.url, net.ca_file)
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize("scheme", ["http", "socks5"])
async def test_a_proxy_that_refuses_connections_is_named_as_the_cause(net, scheme):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        net.use(ALL_PROXY=f"{scheme}://127.0.0.1:{closed.getsockname()[1]}")

        with pytest.raises(DaemonUnreachable, match="goes through a proxy: check HTTPS_PROXY and ALL_PROXY"):
            await whoami(net.url, net.ca_file)


async def test_a_proxy_that_does_not_speak_socks_is_explained_and_disconnected(net):
    closed = asyncio.Event()

    class WebServer(Middlebox):
        async def handle(self, reader, writer):
            await reader.read(100)
            writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            await reader.read()
            closed.set()

    async with WebServer() as proxy:
        net.use(ALL_PROXY=f"socks://{proxy.address}")

        with pytest.raises(DaemonUnreachable, match="did not reply as a SOCKS5 proxy does"):
            await whoami(net.url, net.ca_file)
        await asyncio.wait_for(closed.wait(), 30)


@pytest.mark.parametrize("authority", ["ca-file", "system", "unknown"])
async def test_an_https_proxy_is_verified_with_the_ca_file_or_the_systems_authorities(net, tmp_path, authority):
    certificate = tmp_path / "server.pem"
    if authority != "ca-file":
        certificate = tmp_path / "proxy.pem"
        write_certificate(certificate)
    if authority == "system":
        net.use(SSL_CERT_FILE=str(certificate))
    proxy = ConnectProxy(net.http.routes)
    proxy.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    proxy.tls.load_cert_chain(certificate)

    async with proxy:
        net.use(HTTPS_PROXY=f"https://{proxy.address}")
        if authority == "unknown":
            with pytest.raises(RemoteError, match="cannot verify the certificate"):
                await whoami(net.url, net.ca_file)
        else:
            assert await whoami(net.url, net.ca_file) == IDENTITY

    assert len(proxy.requests) == (authority != "unknown")
