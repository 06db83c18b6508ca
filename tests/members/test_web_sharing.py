"""Pages and commands show the same status of requests, grants and contracts, and the editor keeps its text."""

import re
from functools import partial
from types import SimpleNamespace

import pytest

from node.api import Member
from node.api.arguments import parse_moment, parse_until
from node.app.text import timestamps
from node.ledger.contracts import access, agreements, membership, rules
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from node.web import pages
from tests.members.test_ended_access import allow, ask, revocation
from tests.members.test_membership import pass_motion
from tests.members.test_sharing_remotely import CONTRACT, preset, text_of
from tests.members.test_stop_remains import command
from tests.members.test_web import dashboard
from tests.tools.sharing import PURPOSE, add_rows, fetched, grant, say

DATA = "m1/rows"
ENGLISH = re.compile(r"[A-Za-z]{2,} [a-z]+ [a-z]{2,}")


@pytest.fixture(autouse=True)
def uncached(monkeypatch):
    monkeypatch.setattr(pages, "FRESH_S", 0)


async def read(browser, path, fields=None, language="en"):
    """The text of a page's main content."""
    _, _, page = await browser.open(path, fields, **{"Accept-Language": language})
    return text_of(re.search("<main.*</main>", page, re.S)[0])


async def test_contract_shows_the_version_in_force_and_can_be_stopped_while_it_refuses(tmp_path):
    async with Cluster(1, network="memory") as cluster, dashboard(cluster) as (_, _, browser):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        await allow(cluster, "rows")
        refusing = rules.RuleSet("rows", ("rows",), (), (), rules.Otherwise(rules.Outcome.REFUSE, ""))

        async def assert_shown(status, version):
            listed = " ".join((await command(cluster, "contract", "list")).output.replace("│", " ").split())
            assert f"m1/rows {status} {version}" in listed
            page = await read(browser, "/contracts/m1/rows")
            assert page.startswith(f"m1/rows {status}")
            assert f"Version {version} {status}" in page
            assert f"Version {version - 1} superseded" in page

        await say(cluster, "m1", "rules", "upgrade", rules.Upgrade(refusing, 0))
        await cluster.until(lambda: not cluster["m1"].up.backend.status()["withdrawals"])
        await assert_shown("active", 2)

        form = preset((await browser.open("/contracts/m1/rows"))[2], "permits.stop")
        _, _, question = await browser.open("/do/permits.stop", form)
        assert "automatic grants by rows" in re.search("<h1>.*</h1>", question)[0]
        assert "loses its other grants" not in question
        await browser.open("/do/permits.stop", preset(question))
        await cluster.until(lambda: not cluster["m1"].up.backend.status()["withdrawals"])
        await assert_shown("closed", 3)
        assert "/do/permits.stop" not in (await browser.open("/contracts/m1/rows"))[2]


@pytest.mark.tier("release")
async def test_editor_returns_to_its_text_and_refuses_unknown_names(tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (_, _, browser):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)

        async def check(text):
            status, headers, _ = await browser.open("/contracts/edit", {"text": text})
            assert status == 303, "Back must not resubmit the form"
            return headers["Location"]

        unknown = await check(CONTRACT.replace('["rows"]', '["rowz"]'))
        assert "You have no data set rowz" in await read(browser, unknown)
        assert "/do/contracts" not in (await browser.open(unknown))[2]
        stranger = await check(CONTRACT.replace("m2", "late"))
        assert "name it under “Organisations that have yet to join”" in await read(browser, stranger)
        assert "填入“尚未加入的机构”" in await read(browser, stranger, language="zh")

        _, _, editor = await browser.open(await check(CONTRACT))
        assert "<textarea" in re.search('action="/do/contracts.deploy".*?</form>', editor, re.S)[0]
        edited = [*preset(editor, "contracts.deploy"), ("text", CONTRACT.replace("statistics", "evaluate"))]
        question = await read(browser, "/do/contracts.deploy", edited, language="zh")
        assert 'operation == "evaluate"' in question
        assert not ENGLISH.findall(question)


@pytest.mark.tier("release")
async def test_revocation_shows_on_both_sides_and_a_later_request_is_refused(tmp_path):
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        dashboard(cluster, org="m2") as (m2, _, recipient),
        Member(m1.folder.root) as owner,
    ):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        await allow(cluster, "rows")
        first = await ask(cluster, "rows")
        await fetched(m2, DATA)
        assert "Until No end date" in await read(recipient, f"/requests/{first.hex()}")

        await owner.sharing.unauthorize(DATA, "m2")
        await revocation(cluster, first)
        page = await read(recipient, "/data")
        assert "m1/rows revoked m2" in page
        assert "Delete m1/rows" in page

        again = await ask(cluster, "rows")
        await revocation(cluster, again)
        for site in (browser, recipient):
            assert "access to m1/rows refused" in await read(site, f"/requests/{again.hex()}")
            assert not ENGLISH.findall(await read(site, f"/requests/{again.hex()}", language="zh"))
        assert f"{again.hex()[:8]} is refused" in (await command(cluster, "data", "requests")).output
        assert (await owner.status())["unconfirmed"] == []


@pytest.mark.tier("release")
async def test_grant_of_a_suspended_member_is_blocked_in_page_and_command(tmp_path):
    async with Cluster(4, network="memory") as cluster, dashboard(cluster) as (m1, _, browser):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        waiting = await ask(cluster, "rows")
        assert not ENGLISH.findall(await read(browser, "/do/requests.grant", {"request": waiting.hex()}, "zh"))
        id_ = await grant(cluster, DATA, "m4", Operation.DOWNLOAD)
        await cluster.kill("m4")

        await pass_motion(cluster, membership.Suspend("m4"))
        await cluster.until(lambda: not membership.may_connect(view(m1.up.store.state, "membership"), "m4"))

        assert (await read(browser, "/data")).count("m1/rows blocked m4") == 2
        assert "m4 is suspended" in await read(browser, f"/requests/{id_.hex()}")
        assert not ENGLISH.findall(await read(browser, f"/requests/{id_.hex()}", language="zh"))
        assert f"{id_.hex()[:8]} is blocked: m4 is suspended" in (await command(cluster, "data", "requests")).output


@pytest.mark.tier("release")
async def test_pages_show_the_granted_operations_and_all_that_a_revocation_ends(tmp_path):
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (m1, _, browser),
        dashboard(cluster, org="m2") as (m2, _, _),
        Member(m1.folder.root) as owner,
        Member(m2.folder.root) as requester,
    ):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        asked = await requester.requests.ask(DATA, purpose="scoring", operation=["download", "statistics"])
        await cluster.until_height(asked.height)
        (request,) = await owner.requests.list()
        assert "m1/rows waiting m2 scoring download, statistics" in await read(browser, "/data")

        granted = await owner.requests.grant(request["id"], operations=["statistics"])
        await cluster.until_height(granted.height)

        assert "m1/rows granted m2 scoring statistics" in await read(browser, "/data")
        forms = {
            "requests.revoke": {"request": request["id"], "why": "Done."},
            "permits.stop": {"permit": request["id"]},
            "sharing.unauthorize": {"name": DATA, "to": "m2"},
        }
        for action, form in forms.items():
            question = await read(browser, f"/do/{action}", form)
            assert "also loses its other grants" in question
            assert "bars that member from automatic grants" in question
        _, _, page = await browser.open("/data")
        assert re.search('<summary>Revoke an authorization</summary>\\s*<form[^>]*"/do/sharing.unauthorize"', page)


@pytest.mark.tier("release")
async def test_a_grant_says_what_the_recipient_sees_and_a_refusal_is_confirmed_as_one(tmp_path):
    async with Cluster(2, network="memory") as cluster, dashboard(cluster) as (_, _, browser):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        request = (await ask(cluster, "rows")).hex()

        page = (await browser.open(f"/requests/{request}"))[2]
        granting = await read(browser, "/do/requests.grant", {"request": request})
        refusing = await read(browser, "/do/requests.refuse", {"request": request, "why": "否"}, "zh")

        assert re.findall(r'href="([^"]+)" aria-current', page) == ["/data"]
        assert "Copy with fewer columns" in page
        assert "with all its columns, and sees the file's name" in granting
        assert refusing.startswith("拒绝此申请")
        assert refusing.endswith("拒绝 取消")


@pytest.mark.tier("release")
async def test_pages_show_an_agreement_and_its_grant_in_force_until_midnight_utc(tmp_path, monkeypatch):
    async with (
        Cluster(2, network="memory") as cluster,
        dashboard(cluster) as (_, _, browser),
    ):
        await add_rows(cluster, DATA, "age\n1\n", tmp_path)
        end_ms = parse_until("2099-12-31")
        terms = agreements.Terms("Pilot", ("m1", "m2"), (DATA,), (PURPOSE,), (Operation.DOWNLOAD,), end_ms, "")
        agreement = await say(cluster, "m1", "agreements", "draft", terms)
        await say(cluster, "m2", "agreements", "sign", agreements.Sign(agreement))
        request = await say(
            cluster, "m2", "access", "request", access.Ask(DATA, PURPOSE, Operation.DOWNLOAD, agreement, "")
        )
        await say(cluster, "m1", "access", "grant", access.Grant(request))

        for moment, state, status in (
            ("2099-12-31T23:59:59", "in force", "granted"),
            ("2100-01-01T00:00:00", "expired", "lapsed"),
        ):
            clock = SimpleNamespace(time_ns=partial(int, parse_moment(moment) * 1_000_000))
            monkeypatch.setattr(timestamps, "time", clock)

            page = await read(browser, "/data")
            assert f"Pilot {state}" in page
            assert page.count(f"m1/rows {status} m2") == 2
            assert f"access to m1/rows {status}" in await read(browser, f"/requests/{request.hex()}")
