"""The dashboard under a reverse proxy's sub-path."""

import asyncio
import html
import re
import socket
from urllib.parse import urljoin, urlsplit

import pytest

import lepton
from node.app.folder.settings import Web
from node.app.folder.users import Users
from node.base.codec import encode
from node.base.types import OrgId
from node.ledger.contracts.agreements import Operation, Terms
from node.web.server import STATIC
from tests.members.test_web import served
from tests.members.test_web_access import proposed, raw

ORIGIN, PREFIX = "https://intranet.north.example", "/Apps/lepton"
URL = ORIGIN + PREFIX
TITLE = ' href="/jobs" src=/x'
ATTRIBUTE = re.compile(r"""\s([\w:-]+)=["'](?:0;url=)?(/[^"']*)""")
"""Any attribute that holds an absolute path."""


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"


def urls_in(text):
    # A form's `_back` field and a page's place are paths within the dashboard, not URLs.
    return [(name, html.unescape(url)) for name, url in ATTRIBUTE.findall(text) if name not in ("value", "data-place")]


@pytest.mark.parametrize("forwarded", [PREFIX, ""], ids=["kept", "stripped"])
async def test_no_link_redirect_or_cookie_leaves_the_prefix(forwarded):
    async with served(listen=free_address(), url=f"{URL}/") as (member, login, browser):
        job, expires_ms = await proposed(member), member.up.engine.replica.head_time_ms + 10**12
        terms = Terms(TITLE, (OrgId("m1"), OrgId("m2")), ("m1/x",), ("tests",), (Operation.TRAIN,), expires_ms, "")
        await member.submit("agreements", "draft", encode(terms))
        waiting = [login.link().removeprefix(ORIGIN), PREFIX, f"{PREFIX}/jobs/", f"{PREFIX}/history/search?q=1"]
        texts = {}

        while waiting:
            if (url := waiting.pop()) in texts:
                continue
            status, headers, text = await browser.open(forwarded + url.removeprefix(PREFIX) or "/", Host="localhost")
            is_page = headers.get_content_type() == "text/html" and "Content-Disposition" not in headers
            texts[url] = text
            links = urls_in(text) if is_page else []
            if "Location" in headers:
                links.append(("href", urljoin(ORIGIN + url, headers["Location"]).removeprefix(ORIGIN)))

            assert status < 500, url
            assert status == 200 or "/static/" not in url
            assert [link for _, link in links if not link.startswith(f"{PREFIX}/")] == [], url
            assert all(f"Path={PREFIX};" in cookie for cookie in headers.get_all("Set-Cookie", ()))
            waiting += [link.partition("#")[0] for name, link in links if name in ("href", "src", "content")]
            waiting = [link for link in waiting if "language=" not in link or urlsplit(link).path == f"{PREFIX}/"]
            browser.cookies = {name: value for name, value in browser.cookies.items() if "language" not in name}

        assert {f"{PREFIX}/jobs/{job}", f"{PREFIX}/static/page.js", f"{PREFIX}/history/blocks/1"} <= set(texts)
        assert TITLE in html.unescape(texts[f"{PREFIX}/data"])
        async with raw(browser, f"GET {forwarded}/jobs?live") as (_, stream):
            assert f'href="{PREFIX}/jobs/{job}"'.encode() in await stream.readuntil(b"\n\n")


async def test_forms_are_accepted_from_the_public_origin_and_on_the_listening_address():
    async with served(listen=free_address(), url=URL) as (member, _, browser):
        fields = {"job": await proposed(member), "_back": "/jobs"}
        action, host = f"{PREFIX}/do/jobs.withdraw", urlsplit(ORIGIN).netloc
        fields = await browser.confirmed(action, fields)

        foreign, _, _ = await browser.open(action, fields, Host=host, Origin="https://other.north.example")
        _, headers, _ = await browser.open(action, fields, Host=host, Origin=ORIGIN)
        direct, _, _ = await browser.confirm(action, fields[:-1])

        assert (foreign, headers["Location"], direct) == (403, f"{PREFIX}/jobs", 422)
        assert (await browser.open(f"{PREFIX}x/jobs"))[0] != 200


async def test_the_client_reaches_the_api_under_the_prefix_and_without_it():
    async with served(listen=free_address(), url=URL) as (member, login, _):
        (users := Users(member.folder)).add("sso:a|1", ["analyst"])
        token = users.issue("sso:a|1", "token", 600)

        def status(url):
            with lepton.connect(url, token=token) as remote:
                return remote.status()

        for url in (login.address + PREFIX, login.address):
            assert (await asyncio.to_thread(status, url))["org"] == "m1"


def test_scripts_and_styles_hold_no_absolute_path():
    for file in (*STATIC.glob("*.js"), *STATIC.glob("*.css")):
        assert not re.findall(r"""(?:["'`]|url\()/\w.*""", file.read_text()), file.name


@pytest.mark.parametrize("path", ["//x", "/a//b", "/..", "/a/./b", "/a?b", "/a#b", '/a"', "/a b", "/a;b", "/%2e"])
def test_a_path_that_would_need_escaping_is_refused(path):
    with pytest.raises(ValueError, match="expected a URL"):
        Web(listen="127.0.0.1:7480", url=ORIGIN + path)
