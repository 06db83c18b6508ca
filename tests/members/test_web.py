"""The dashboard of a real member, asked over HTTP as a browser does: who gets in, what pages show, what forms do."""

import asyncio
import html
import json
import re
import socket
import tempfile
from contextlib import asynccontextmanager, suppress
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

import pytest

from node import __version__
from node.app.folder.login import Login, login_of
from node.app.folder.settings import Folder, Settings, SettingsError, Web, write_settings
from node.app.practice.plan import read_scenario
from node.base.codec import encode
from node.base.types import ZERO_DIGEST, OrgId
from node.ledger.contracts.access import Ask, Grant
from node.ledger.contracts.agreements import Operation, Terms
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose
from node.ledger.contracts.training import Approve, JobTerms, Leave
from node.testing.cluster import Cluster
from node.web import Dashboard, uploads
from node.web.staging import StagingDirectory
from tests.tools.proposals import encoded_proposal
from tests.tools.sharing import add_rows, fetched, say

EVIL = "<script>alert(1)</script>"
HOUR_MS = 3_600_000


class Browser:
    """Keeps cookies, and follows only the redirects that wait for a slow reply."""

    def __init__(self, login):
        self.address = urlsplit(login.address).netloc
        self.cookies = {}

    async def open(self, path, fields=None, **headers):
        """Status, headers and text of an answer; `fields` are posted as a form."""
        answer = await asyncio.to_thread(self._open, path, fields, headers)
        while answer[0] == 202 and "Refresh" in answer[1]:
            answer = await asyncio.to_thread(self._open, answer[1]["Refresh"].removeprefix("0;url="), None, headers)
        while answer[0] == 303 and "&redirects=" in answer[1]["Location"]:
            answer = await asyncio.to_thread(self._open, answer[1]["Location"], None, headers)
        return answer

    async def confirm(self, path, fields, **headers):
        """Submit a form, and answer yes to the question that it must ask. Returns the answer to that."""
        return await self.open(path, await self.confirmed(path, fields, **headers), **headers)

    async def confirmed(self, path, fields, **headers):
        """The fields that the form's question sends."""
        _, _, question = await self.open(path, fields, **headers)
        seen = re.search(r'name="_seen" value="(\w+)"', question)
        assert seen, question
        return [*(fields.items() if isinstance(fields, dict) else fields), ("_seen", seen[1])]

    def _open(self, path, fields, headers):
        connection = HTTPConnection(self.address, timeout=20)
        sent = {"Cookie": "; ".join(f"{name}={value}" for name, value in self.cookies.items()), **headers}
        if fields is None:
            connection.request("GET", path, headers=sent)
        else:
            connection.request("POST", path, urlencode(fields), {"Origin": f"http://{self.address}", **sent})
        answer = connection.getresponse()
        text = answer.read().decode()
        for cookie in answer.headers.get_all("Set-Cookie", ()):
            self.cookies.update([cookie.partition(";")[0].split("=", 1)])
        connection.close()
        return answer.status, answer.headers, text


async def approve_job(browser, fields):
    """Submit a job's approval form, and confirm its review. Returns the reply to that."""
    return await browser.confirm("/do/jobs.approve", fields)


@asynccontextmanager
async def served(**web):
    """One of two members, its dashboard's entrance, and a browser that is signed in."""
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster, **web) as parts:
        yield parts


@asynccontextmanager
async def dashboard(cluster, oidc=None, org="m1", **web):
    """The same for a member of a running cluster."""
    member = cluster[org]
    settings = Settings(org=org, listen=member.listen, web=Web(**web), oidc=oidc)
    write_settings(member.folder.root, settings)
    async with member.serving():
        serving = asyncio.create_task(Dashboard(member.folder, settings, member.up.backend).run())
        await cluster.until(member.folder.web.exists)
        login = login_of(member.folder)
        browser = Browser(login)
        await browser.open(login.link().removeprefix(login.url or login.address))
        yield member, login, browser
        serving.cancel()
        with suppress(asyncio.CancelledError):
            await serving


async def test_only_links_that_lepton_web_prints_open_the_dashboard():
    async with served() as (_, login, browser):
        stranger = Browser(login)
        forged = Login(login.address).link().removeprefix(login.address)
        old = f"/enter?token={login.token('link', -1)}"
        visit = f"/enter?token={login.token('visit', 60)}"

        refused = [(await stranger.open(path))[0] for path in ("/", "/jobs", "/history", forged, old, visit)]
        _, headers, _ = await stranger.open(f"/enter?token={login.token('link', 60)}")

        assert refused == [401] * 6
        assert "HttpOnly" in headers["Set-Cookie"]
        assert "SameSite=strict" in headers["Set-Cookie"]
        assert (await stranger.open("/"))[0] == 200
        assert (await browser.open("/"))[0] == 200


async def test_a_visitor_is_sent_to_their_personal_link_which_leads_back_to_the_page():
    async with served() as (_, login, _):
        visitor, link = Browser(login), login.link().removeprefix(login.address)
        for path in ("/jobs", "/sign-in?next=/jobs", "/enter?token=expired"):
            page = (await visitor.open(path))[2]
            assert re.search("<h1>.*personal sign-in link, or ask your administrator.*</h1>.*lepton web", page, re.S)

        assert 'url=/jobs"' in (await visitor.open(link))[2]
        assert 'url=/"' in (await visitor.open(link))[2]
        visitor.cookies = dict.fromkeys(visitor.cookies, "%2F%2Fother.example")
        assert 'url=/"' in (await visitor.open(link))[2]


async def test_requests_of_foreign_pages_are_refused():
    async with served() as (_, _, browser):
        rebound, _, _ = await browser.open("/", Host="attacker.example")
        forwarded, _, _ = await browser.open("/", Host="localhost:8080")
        posted, _, text = await browser.open("/do/agreements.draft", {"title": "x"}, Origin="http://127.0.0.1:1")

        assert (rebound, forwarded, posted) == (421, 200, 403)
        assert "Rejected a cross-origin request" in text


async def test_the_overview_shows_each_members_version_escaped(monkeypatch):
    monkeypatch.setattr("node.edge.transport.stream.__version__", f"{EVIL}\x1b[2J{'9' * 40}")
    async with Cluster(members=2, network="grpc") as cluster, dashboard(cluster) as (member, _, browser):
        await cluster.until(member.up.transport.connected)

        _, _, text = await browser.open("/")

        assert f"<code>{__version__}</code>" in text
        assert f"<code>{html.escape(EVIL)} [2J999</code>" in text


async def test_pages_show_the_ledger_escaped_under_a_strict_policy():
    async with served() as (member, _, browser):
        expires_ms = member.up.engine.replica.head_time_ms + 10**12
        terms = Terms(EVIL, (OrgId("m1"), OrgId("m2")), ("m1/x",), (EVIL,), (Operation.TRAIN,), expires_ms, EVIL)
        record = await member.submit("agreements", "draft", encode(terms))
        id_ = record.receipt.transaction.hex()
        pages = (
            "/",
            "/jobs",
            "/data",
            "/members",
            "/history",
            f"/agreements/{id_}",
            f"/history/blocks/{record.height}",
        )

        answers = [await browser.open(page) for page in (*pages, f"/history/transactions/{id_}")]

        assert [status for status, _, _ in answers] == [200] * len(answers)
        for _, headers, text in answers:
            assert "default-src 'none'; script-src 'self'; style-src 'self'" in headers["Content-Security-Policy"]
            assert EVIL not in text
            assert not re.search(r"<script(?![^>]* src=)|<style| style=| on[a-z]+=", text)
        assert html.escape(EVIL) in answers[2][2]


@pytest.mark.tier("release")
async def test_the_pages_of_a_job_say_that_this_member_has_left_it():
    async with Cluster(members=4, network="memory") as cluster, dashboard(cluster) as (member, _, browser):
        terms = JobTerms("heart", "tests", ("m1", "m2", "m3"), 1, 2, b"{}", progress_deadline_ms=HOUR_MS // 6)
        id_ = (await cluster["m2"].submit("training", *encoded_proposal(terms))).receipt.transaction
        for org, rows in (("m1", 500), ("m2", 100), ("m3", 100)):
            await say(cluster, org, "training", "approve", Approve(id_, ZERO_DIGEST, rows))
        assert "/do/jobs.leave" in (await browser.open(f"/jobs/{id_.hex()}"))[2]

        await say(cluster, "m1", "training", "leave", Leave(id_, "Consent ended."))
        await cluster.until(lambda: "m1" in member.up.backend.jobs(id_)[0]["left_out"])

        page, overview = [(await browser.open(f"{path}?again=1"))[2] for path in (f"/jobs/{id_.hex()}", "/")]
        assert all("no longer takes part in this job" in text for text in (page, overview))
        assert '<dd>200 <span class="quiet">/ 700</span>' in page
        assert "<dt>Participants</dt><dd>m2, m3</dd>" in page
        assert "/do/jobs.leave" not in page


async def test_a_form_publishes_after_its_question_was_answered():
    async with served() as (member, _, browser):
        fields = [("title", "Study"), ("data[]", "x"), ("purposes[]", "tests"), ("operations[]", "train")]
        fields += [("parties[]", "m2"), ("until", "2100-01-01"), ("_back", "/agreements/{id}")]

        before = member.height
        asked, _, text = await browser.open("/do/agreements.draft", fields)
        seen = re.search(r'name="_seen" value="(\w+)"', text)[1]
        changed, _, _ = await browser.open("/do/agreements.draft", [*fields, ("title", "Other"), ("_seen", seen)])
        height = member.height
        done, headers, _ = await browser.open("/do/agreements.draft", [*fields, ("_seen", seen)])

        assert (asked, changed, height) == (200, 200, before)
        assert "Study" in text
        assert done == 303
        assert "Study" in (await browser.open(headers["Location"]))[2]


@pytest.mark.tier("release")
async def test_what_cannot_be_done_is_said():
    async with served() as (_, _, browser):
        unknown, _, _ = await browser.open("/do/network.leave", {})
        missing, _, words = await browser.open("/do/jobs.stop", {"job": "00" * 32})

        assert (unknown, missing) == (422, 422)
        assert "There is no job" in words


@pytest.mark.tier("release")
async def test_the_page_speaks_the_browsers_language_until_another_is_chosen():
    async with served() as (_, _, browser):
        _, _, chinese = await browser.open("/", **{"Accept-Language": "zh-CN,zh;q=0.9"})
        status, headers, _ = await browser.open("/?language=en", **{"Accept-Language": "zh-CN"})
        _, _, english = await browser.open("/", **{"Accept-Language": "zh-CN"})

        assert '<html lang="zh">' in chinese
        assert (status, headers["Location"]) == (303, "/")
        assert '<html lang="en">' in english


@pytest.mark.tier("release")
async def test_a_member_runs_without_a_dashboard_where_it_may_or_can_have_none():
    async with Cluster(members=1, network="memory") as cluster:
        member = cluster["m1"]
        with socket.create_server(("127.0.0.1", 0)) as taken:
            for web in (Web(enabled=False), Web(listen=f"127.0.0.1:{taken.getsockname()[1]}")):
                settings = Settings(org="m1", listen=member.listen, web=web)
                await Dashboard(member.folder, settings, member.up.backend).run()

        with pytest.raises(SettingsError, match="serves no dashboard"):
            login_of(member.folder)


async def test_a_form_leads_to_no_other_site():
    pages = ("//attacker.example", "/\\attacker.example", "https://attacker.example")
    async with served() as (_, _, browser):
        answers = [await browser.open("/do/jobs.stop", {"job": "00" * 32, "_back": page}) for page in pages]

        assert not [text for _, _, text in answers if "attacker" in text]


async def test_a_task_is_stopped_and_a_program_allowed_by_their_buttons():
    recipe = {**read_scenario("heart").recipe, "model": {"kind": "program", "source": f"# {EVIL}"}}
    hidden = {**recipe, "model": {"kind": "program", "source": "# \u202e"}}
    job = JobTerms("Illness", "tests", (), 1, 2, json.dumps(recipe).encode())
    waits = Propose("too large", bytes(32), bytes(32), 1, (), "", Amount(10_000, 1), HOUR_MS, HOUR_MS)
    async with served() as (member, _, browser):
        task_id = (await member.submit("tasks", "propose", encode(waits))).receipt.transaction.hex()
        job_id = (await member.submit("training", *encoded_proposal(job))).receipt.transaction.hex()
        text = (await browser.open(f"/jobs/{job_id}"))[2]
        assert f"# {html.escape(EVIL)}</pre>" in text
        assert "in its updates. What it sends" in text
        assert f"Outcome:</span> {recipe['label']}</p>" in text
        assert re.search(r"Allow for all jobs</summary>\s*<p>This program may then run", text)
        unreviewable = JobTerms("Hidden", "tests", (), 1, 2, json.dumps(hidden).encode())
        other_id = (await member.submit("training", *encoded_proposal(unreviewable))).receipt.transaction.hex()
        assert "/do/programs.allow" not in (await browser.open(f"/jobs/{other_id}"))[2]
        await browser.confirm("/do/programs.allow", {"which": other_id})
        assert not list(member.folder.programs.glob("*.py"))

        for page, action, fields in (
            ("/resources", "/do/tasks.stop", {"task": task_id}),
            (f"/jobs/{job_id}", "/do/programs.allow", {"which": job_id}),
        ):
            assert action in (await browser.open(page))[2]
            assert (await browser.confirm(action, fields))[0] == 303
            assert action not in (await browser.open(page))[2]


async def test_malformed_headers_and_paths_are_client_errors():
    hosts = ("[", "]", "[::1", "[x]", "[:::::]", "[::1]x", "localhost:x", "a@localhost", "localhost/x", "\xff", "")
    harmless = ("Cookie", "Accept-Language", "Range", "If-Range", "If-Modified-Since", "If-None-Match", "Referer")
    values = ("[", '=;";\\', "\xff", "bytes=9-1,x", "bytes=" + "9" * 5_000 + "-", "Mon, 99 Jan 99999999999 :")
    paths = ("/static/%00", "/enter?token=%ff.%ff", "//[", "/jobs/%ff", "/history/blocks/" + "9" * 5_000)
    async with served() as (_, _, browser):
        for host in hosts:
            assert (await browser.open("/", Host=host))[0] == 400, host
        assert (await browser.open("/do/jobs.stop", {}, Origin="http://["))[0] == 400
        assert (await browser.open("/", Host="[::1]:8080"))[0] == 200
        for name in harmless:
            for value in values:
                for page in ("/members", "/static/icon.svg"):
                    assert (await browser.open(page, **{name: value}))[0] < 500, (page, name, value[:40])
        for path in paths:
            assert 400 <= (await browser.open(path))[0] < 500, path[:40]


@pytest.fixture
def staged(tmp_path, monkeypatch):
    """Lists what uploads left in a temporary directory of this test."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    return lambda pattern="": sorted(tmp_path.glob(f"lepton-uploads-*{pattern}"))


@asynccontextmanager
async def uploading(browser, header, body, name="rows.csv"):
    """Send an upload, or its beginning. Yields the connection's reader."""
    host, port = browser.address.split(":")
    reader, writer = await asyncio.open_connection(host, port)
    cookies = "; ".join(f"{key}={value}" for key, value in browser.cookies.items())
    lines = (f"POST /uploads/{name} HTTP/1.1", f"Host: {browser.address}", f"Origin: http://{browser.address}")
    writer.write("\r\n".join((*lines, f"Cookie: {cookies}", "Connection: close", header, "", "")).encode() + body)
    try:
        yield reader
    finally:
        writer.close()
        await writer.wait_closed()


async def upload(browser, header, body, name="rows.csv"):
    """The status and text of the answer."""
    async with uploading(browser, header, body, name) as reader:
        head, _, text = (await reader.read()).decode().partition("\r\n\r\n")
    return int(head.split()[1]), text


async def eventually(holds):
    async with asyncio.timeout(30):
        while not holds():  # noqa: ASYNC110 files
            await asyncio.sleep(0.01)


async def test_an_upload_is_limited_in_size_whether_or_not_it_declares_its_length(staged):
    async with served(upload_bytes=10) as (_, _, browser):
        declared = await upload(browser, "Content-Length: 11", b"")
        chunked = await upload(browser, "Transfer-Encoding: chunked", b"6\r\nabcdef\r\n5\r\nghijk\r\n")
        names = [await upload(browser, "Content-Length: 0", b"", name) for name in ("%2e%2e", "a%00", "x" * 300)]

        assert declared == chunked
        assert declared[0] == 413
        assert "upload_bytes" in declared[1]
        assert [status for status, _ in names] == [400] * 3
        assert staged() == []

        assert (await upload(browser, "Content-Length: 10", b"0123456789"))[0] == 200
        assert [path.read_bytes() for path in staged("/rows.csv")] == [b"0123456789"]
    assert staged() == []


async def test_an_upload_is_deleted_when_it_is_aborted_stalls_fails_or_is_never_confirmed(staged, monkeypatch):
    async with served() as (_, _, browser):
        async with uploading(browser, "Content-Length: 100", b"abc"):
            await eventually(lambda: staged("/rows.csv"))
        await eventually(lambda: not staged())

        _, token = await upload(browser, "Content-Length: 3", b"abc")
        fields = {"path@": token, "name": "No Name", "label": "x", "purpose": "x"}
        assert (await browser.open("/do/data.add", fields))[0] == 422
        assert staged() == []

        monkeypatch.setattr(uploads, "KEPT_S", 0.01)
        assert (await upload(browser, "Content-Length: 3", b"abc"))[0] == 200
        await eventually(lambda: not staged())

        monkeypatch.setattr(uploads, "IDLE_S", 0.01)
        assert (await upload(browser, "Content-Length: 100", b"abc"))[0] == 408
        assert staged() == []


async def test_startup_deletes_the_uploads_of_a_killed_daemon_and_nothing_else(staged, tmp_path):
    abandoned, other = tmp_path / "lepton-uploads-old" / "x", tmp_path / "other"
    for folder in (abandoned, other):
        folder.mkdir(parents=True)
        (folder / "rows.csv").write_text("a\n1\n")
    link = tmp_path / "lepton-uploads-link"
    link.symlink_to(other)
    in_use = StagingDirectory()
    settings = Settings(org="m1", listen="127.0.0.1:0", web=Web(enabled=False))

    await Dashboard(Folder(tmp_path), settings, None).run()

    assert staged() == sorted([link, in_use.path])
    assert (other / "rows.csv").exists()
    in_use.close()


async def test_the_grant_prompt_says_who_gets_the_rows_and_the_data_page_shows_grants_and_fetches(tmp_path):
    async with Cluster(members=2, network="memory") as cluster, dashboard(cluster) as (member, _, browser):
        await add_rows(cluster, "m1/rows", "age\n1\n", tmp_path)
        for operation, effect in (
            (Operation.TRAIN, "A download or train grant shares the raw data: m2 can fetch"),
            (Operation.STATISTICS, "The rows stay here: m2 cannot fetch them"),
        ):
            request = await say(cluster, "m2", "access", "request", Ask("m1/rows", "tests", operation, None, ""))
            _, _, prompt = await browser.open("/do/requests.grant", {"request": request.hex()})
            assert effect in prompt
            assert (await browser.open(f"/requests/{request.hex()}"))[0] == 200
            await say(cluster, member.org, "access", "grant", Grant(request))
        await fetched(cluster["m2"], "m1/rows")

        page = " ".join(re.sub(r"<[^>]*>", " ", (await browser.open("/data"))[2]).split())

        assert "m1/rows granted m2 statistics data stays with the owner 0" in page
        assert "m1/rows granted m2 train key prepared: version 1 1" in page
        assert "m2 m2 (1)" in page
