"""The dashboard of a real member, asked over HTTP as a browser does: who gets in, what pages show, what forms do."""

import asyncio
import html
import json
import re
import socket
from contextlib import asynccontextmanager, suppress
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit

import pytest

from node.app.entrance import Entrance, entrance_of
from node.app.settings import Settings, SettingsError, Web, write_settings
from node.base.codec import encode
from node.base.types import OrgId
from node.ledger.contracts.agreements import Operation, Terms
from node.ledger.contracts.resources import Amount
from node.ledger.contracts.tasks import Propose
from node.ledger.contracts.training import JobTerms
from node.local.plan import read_scenario
from node.operator import OperatorServer
from node.testing.cluster import Cluster
from node.web import Dashboard

EVIL = "<script>alert(1)</script>"
HOUR_MS = 3_600_000


class Browser:
    """Keeps cookies, and follows no redirect."""

    def __init__(self, entrance):
        self.address = urlsplit(entrance.address).netloc
        self.cookies = {}

    async def open(self, path, fields=None, **headers):
        """Status, headers and text of an answer; `fields` are posted as a form."""
        return await asyncio.to_thread(self._open, path, fields, headers)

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


@asynccontextmanager
async def served():
    """One of two members, its dashboard's entrance, and a browser that is signed in."""
    async with Cluster(members=2, network="memory") as cluster:
        member = cluster["m1"]
        settings = Settings(org="m1", listen=member.listen)
        write_settings(member.folder.root, settings)
        operator = OperatorServer(member.up.backend, member.folder.root)
        await operator.start()
        try:
            serving = asyncio.create_task(Dashboard(member.folder, settings, member.up.backend).run())
            await cluster.until(member.folder.web.exists)
            entrance = entrance_of(member.folder)
            browser = Browser(entrance)
            await browser.open(entrance.link().removeprefix(entrance.address))
            yield member, entrance, browser
            serving.cancel()
            with suppress(asyncio.CancelledError):
                await serving
        finally:
            await operator.close()


async def test_only_links_that_lepton_web_prints_open_the_dashboard():
    async with served() as (_, entrance, browser):
        stranger = Browser(entrance)
        forged = Entrance(entrance.address).link().removeprefix(entrance.address)
        old = f"/enter?token={entrance.token('link', -1)}"
        visit = f"/enter?token={entrance.token('visit', 60)}"

        refused = [(await stranger.open(path))[0] for path in ("/", "/jobs", "/history", forged, old, visit)]
        _, headers, _ = await stranger.open(f"/enter?token={entrance.token('link', 60)}")

        assert refused == [401] * 6
        assert "HttpOnly" in headers["Set-Cookie"]
        assert "SameSite=strict" in headers["Set-Cookie"]
        assert (await stranger.open("/"))[0] == 200
        assert (await browser.open("/"))[0] == 200


async def test_requests_of_foreign_pages_are_refused():
    async with served() as (_, _, browser):
        rebound, _, _ = await browser.open("/", Host="attacker.example")
        forwarded, _, _ = await browser.open("/", Host="localhost:8080")
        posted, _, text = await browser.open("/do/agreements.draft", {"title": "x"}, Origin="http://127.0.0.1:1")

        assert (rebound, forwarded, posted) == (421, 200, 403)
        assert "nothing was done" in text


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


async def test_what_cannot_be_done_is_said():
    async with served() as (_, _, browser):
        unknown, _, _ = await browser.open("/do/network.leave", {})
        missing, _, words = await browser.open("/do/jobs.stop", {"job": "00" * 32})

        assert (unknown, missing) == (422, 422)
        assert "no job has this id" in words


async def test_the_page_speaks_the_browsers_language_until_another_is_chosen():
    async with served() as (_, _, browser):
        _, _, chinese = await browser.open("/", **{"Accept-Language": "zh-CN,zh;q=0.9"})
        status, headers, _ = await browser.open("/?language=en", **{"Accept-Language": "zh-CN"})
        _, _, english = await browser.open("/", **{"Accept-Language": "zh-CN"})

        assert '<html lang="zh">' in chinese
        assert (status, headers["Location"]) == (303, "/")
        assert '<html lang="en">' in english


async def test_a_member_runs_without_a_dashboard_where_it_may_or_can_have_none():
    async with Cluster(members=1, network="memory") as cluster:
        member = cluster["m1"]
        with socket.create_server(("127.0.0.1", 0)) as taken:
            for web in (Web(enabled=False), Web(listen=f"127.0.0.1:{taken.getsockname()[1]}")):
                settings = Settings(org="m1", listen=member.listen, web=web)
                await Dashboard(member.folder, settings, member.up.backend).run()

        with pytest.raises(SettingsError, match="serves no dashboard"):
            entrance_of(member.folder)


async def test_a_form_leads_to_no_other_site():
    pages = ("//attacker.example", "/\\attacker.example", "https://attacker.example")
    async with served() as (_, _, browser):
        answers = [await browser.open("/do/jobs.stop", {"job": "00" * 32, "_back": page}) for page in pages]

        assert not [text for _, _, text in answers if "attacker" in text]


async def test_a_task_is_stopped_and_a_program_allowed_by_their_buttons():
    recipe = {**read_scenario("heart").recipe, "model": {"kind": "program", "source": f"# {EVIL}\u202e"}}
    job = JobTerms("Illness", "tests", (), 1, 2, json.dumps(recipe).encode())
    waits = Propose("too large", bytes(32), bytes(32), 1, (), "", Amount(10_000, 1), HOUR_MS, HOUR_MS)
    async with served() as (member, _, browser):
        task_id = (await member.submit("tasks", "propose", encode(waits))).receipt.transaction.hex()
        job_id = (await member.submit("training", "propose", encode(job))).receipt.transaction.hex()
        assert f"# {html.escape(EVIL)}\N{REPLACEMENT CHARACTER}" in (await browser.open(f"/jobs/{job_id}"))[2]

        for page, action, fields in (
            ("/resources", "/do/tasks.stop", {"task": task_id}),
            (f"/jobs/{job_id}", "/do/programs.allow", {"which": job_id}),
        ):
            assert action in (await browser.open(page))[2]
            assert (await browser.open(action, fields))[0] == 303
            assert action not in (await browser.open(page))[2]
