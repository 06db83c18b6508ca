"""Named and read-only users of the dashboard, with a client that ignores what the pages offer."""

import asyncio
import json
import re
import socket
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import structlog
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from typer.testing import CliRunner

from node.api.tasks import Tasks, Waiting
from node.app.folder.settings import SettingsError, Web
from node.app.folder.users import Users
from node.app.operations.table import form_actions
from node.cli.main import lepton
from node.ledger.contracts.training import JobTerms
from node.web import access_log, guard, pages, server
from tests.members.test_web import Browser, served
from tests.tools.proposals import encoded_proposal

PAGES = ("/", "/jobs", "/studies", "/data", "/resources", "/members", "/history", "/history/audit", "/history/blocks/1")
PAGES += ("/data/catalog",)


async def signed_in(member, login, name, *, read_only=True, roles=()):
    browser, users = Browser(login), Users(member.folder)
    users.add(name, roles or ["viewer" if read_only else "admin"])
    browser.link = f"/enter?token={users.issue(name, 'link', 600)}"
    assert (await browser.open(browser.link))[0] == 200
    return browser


async def proposed(member):
    terms = JobTerms("heart", "tests", (), 1, 2, b"{}")
    return (await member.submit("training", *encoded_proposal(terms))).receipt.transaction.hex()


@asynccontextmanager
async def raw(browser, request_line):
    """Send a request with a valid cookie and origin. Yields the status and the rest of the response."""
    reader, writer = await asyncio.open_connection(*browser.address.split(":"))
    cookies = "; ".join(f"{key}={value}" for key, value in browser.cookies.items())
    headers = f"Host: {browser.address}\r\nOrigin: http://{browser.address}\r\nCookie: {cookies}"
    writer.write(f"{request_line} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
    try:
        yield int((await reader.readuntil(b"\r\n\r\n")).split()[1]), reader
    finally:
        writer.close()
        await writer.wait_closed()


@pytest.fixture
def logged(monkeypatch):
    capture = structlog.testing.LogCapture()
    monkeypatch.setattr(
        access_log, "log", structlog.wrap_logger(None, [capture], structlog.make_filtering_bound_logger(0))
    )
    return capture.entries


async def test_lepton_web_creates_lists_and_revokes_a_read_only_link():
    async with served() as (member, login, _):

        async def web(*options):
            command = ["--dir", str(member.folder.root), "web", "--json", *options]
            done = await asyncio.to_thread(CliRunner().invoke, lepton, command)
            return done.exception or json.loads(done.stdout)

        created, alice = await web("--user", "alice", "--read-only", "--days", "2"), Browser(login)
        await alice.open(created["link"].removeprefix(login.address))

        assert created["valid_s"] == 2 * 86_400
        assert (await alice.open("/do/jobs.stop", {}))[0] == 403
        assert [(one["user"], one["read_only"]) for one in await web("--list")] == [("alice", True)]
        assert "add --user" in str(await web("--read-only"))
        assert "no user" in str(await web("--revoke", "../web"))
        assert await web("--revoke", "alice") == {"revoked": "alice"}
        assert (await alice.open("/"))[0] == 401


async def test_a_read_only_user_can_change_nothing_and_reaches_no_model_or_new_route(monkeypatch):
    build = server.application

    def with_new_routes(*arguments):
        app = build(*arguments)
        # The second also matches the pattern of a page that read-only users may open.
        app._app.router.routes[:0] = [Route(path, lambda _: PlainTextResponse("rows")) for path in new_routes]
        return app

    new_routes = ("/export", "/jobs/export")
    monkeypatch.setattr(server, "application", with_new_routes)
    async with served() as (member, login, owner):
        job, reader = await proposed(member), await signed_in(member, login, "alice")
        model = f"/jobs/{job}/models/0"

        for action in form_actions():
            assert (await reader.open(f"/do/{action}", {"job": job}))[0] == 403, action
        for line in (
            *(f"{method} /do/jobs.withdraw?job={job}" for method in ("GET", "HEAD", "PUT", "DELETE", "OPTIONS")),
            *("POST /uploads/rows.csv", "POST /", f"GET {model}", f"HEAD {model}", f"GET {model}/"),
            *(f"GET /jobs/{job}/%6dodels/0", f"GET /{model}", f"GET /static/..{model}", "GET /static/../server.py"),
            *("POST /static/../do/jobs.withdraw", "GET /export"),
        ):
            async with raw(reader, line) as (status, _):
                assert status in (403, 404, 405), line

        assert (await reader.open(model))[0] == 403
        assert [(await owner.open(path))[0] for path in new_routes] == [403, 403]
        assert (await reader.open("/jobs/export"))[0] == 403
        assert member.up.backend.jobs(bytes.fromhex(job))[0]["state"] == "proposed"
        assert (await reader.open(f"/history/transactions/{job}/proof.json"))[0] == 200


async def test_read_only_pages_have_no_forms_and_nothing_that_may_quote_data(monkeypatch):
    monkeypatch.setattr(Tasks, "waiting", lambda _: [Waiting("ab" * 32, [{"value": "Jane Doe"}])])
    async with served() as (member, login, owner):
        job, reader = await proposed(member), await signed_in(member, login, "alice")
        status = member.up.backend.status
        private = {"worked_on": job, "trouble": "row 3: Jane Doe", "notes": ["category Jane Doe"]}
        monkeypatch.setattr(member.up.backend, "status", lambda: status() | private)

        for page in (*PAGES, "/jobs/models", f"/jobs/{job}", f"/jobs/compare?job={job}"):
            # The owner's page is in the cache when the reader asks.
            full, (code, _, text) = (await owner.open(page))[2], await reader.open(page)

            assert code == 200, page
            assert ("Jane Doe" in full) == (page in ("/", "/resources", f"/jobs/{job}"))
            assert not re.search('Jane Doe|method="post"(?! action="/sign-out")|type="file"', text), page


async def test_a_cookie_cannot_be_turned_into_another_users():
    async with served() as (member, login, _):
        reader = await signed_in(member, login, "alice")
        await signed_in(member, login, "bob", read_only=False)
        ((name, cookie),) = reader.cookies.items()
        token, key = cookie.partition("~")[0], reader.link.partition("~")[2]
        later = f"9{cookie}"

        for forged in (token, f"{token}~", f"{token}~bob", f"{token}~owner", f"{token}~../web", later, f"alice~{key}"):
            reader.cookies[name] = forged
            assert (await reader.open("/"))[0] == 401, forged
        for forged in (cookie, token, f"bob~{key}", f"owner~{key}", "bob~", f"../web-users/alice~{key}", "%00~%ff"):
            assert (await reader.open(f"/enter?token={forged}"))[0] == 401, forged


async def test_revoking_replacing_or_outliving_a_link_ends_its_sessions_and_streams(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0.02)
    async with served() as (member, login, owner):
        users = Users(member.folder)
        alice, bob, carol, dave, erin = [await signed_in(member, login, name) for name in "abcde"]

        async with raw(alice, "GET /jobs?live") as (_, stream):
            await stream.readuntil(b"No jobs yet")
            users.revoke("a", "link")
            await proposed(member)
            assert b"heart" not in await stream.read()
        users.issue("b", "link", 600)
        file = member.folder.web_users / "c.json"
        file.write_text(re.sub(r'"expires_s":\d+', '"expires_s":1', file.read_text()))
        (member.folder.web_users / "d.json").write_text("{")

        for ended in (alice, bob, carol, dave):
            assert [(await ended.open(path))[0] for path in ("/", ended.link)] == [401, 401]
        assert [(await other.open("/"))[0] for other in (erin, owner)] == [200, 200]
        for name in ("owner", "../x", "", "Alice", "a\n"):
            with pytest.raises(SettingsError, match="user name"):
                users.add(name, ["viewer"])


async def test_a_read_only_user_cannot_take_every_connection():
    async with served() as (member, login, owner), AsyncExitStack() as streams:
        reader = await signed_in(member, login, "alice")
        for _ in range(guard.USER_REQUESTS_MAX):
            assert (await streams.enter_async_context(raw(reader, "GET /jobs?live")))[0] == 200

        assert [(await browser.open("/"))[0] for browser in (reader, owner)] == [429, 200]


async def test_actions_downloads_and_denials_are_logged_with_their_user(logged):
    async with served() as (member, login, owner):
        job = await proposed(member)
        alice, bob = await signed_in(member, login, "alice"), await signed_in(member, login, "bob", read_only=False)

        for browser in (alice, bob, owner):
            await browser.open("/jobs")
            await (browser.open if browser is alice else browser.confirm)("/do/jobs.withdraw", {"job": job})
        await alice.open(f"/history/transactions/{job}/proof.json")

        assert [
            (entry["event"].removeprefix("dashboard "), entry["user"], entry.get("outcome")) for entry in logged
        ] == [
            *(("sign-in", name, None) for name in ("owner", "alice", "bob")),
            ("request denied", "alice", None),
            ("action", "bob", "unconfirmed"),
            ("action", "bob", "done"),
            ("action", "owner", "unconfirmed"),
            ("action", "owner", "failed"),
            ("download", "alice", None),
        ]
        assert (logged[3]["method"], logged[8]["method"]) == ("POST", "GET")
        assert (logged[5]["path"], logged[5]["fields"]) == ("/do/jobs.withdraw", {"job": job})
        assert "training.withdraw" in (await owner.open(f"/history/transactions/{logged[5]['transaction']}"))[2]
        assert alice.link.partition("~")[2] not in repr(logged)


async def test_the_configured_url_of_a_reverse_proxy_is_accepted_and_no_other():
    with socket.create_server(("127.0.0.1", 0)) as free:
        listen = f"127.0.0.1:{free.getsockname()[1]}"
    url = "https://lepton.example:8443"
    async with served(listen=listen, url="https://Lepton.example:8443/") as (_, login, browser):
        _, headers, _ = await browser.open(login.link().removeprefix(url), Host="lepton.example:8443")

        assert "Secure" in headers["Set-Cookie"]
        assert (await browser.open("/", Host="other.example"))[0] == 421
        for host in ("lepton.example:8443", "lepton.example", listen):
            assert (await browser.open("/do/jobs.stop", {}, Host=host, Origin=url))[0] == 422
        for origin in ("http://lepton.example:8443", "https://lepton.example", "null", ""):
            for host in ("lepton.example:8443", "lepton.example"):
                assert (await browser.open("/do/jobs.stop", {}, Host=host, Origin=origin))[0] == 403
    for invalid in ("lepton.example", "https://x/lepton?x", "https://a:b@x", "https://x:99999"):
        with pytest.raises(ValueError, match="expected a URL"):
            Web(listen=listen, url=invalid)
