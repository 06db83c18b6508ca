"""Studies on the dashboard: approval, queries that wait for a person, results, and what read-only users get."""

import asyncio
import html
import json
import re

from typer.testing import CliRunner

from node.analytics.spec.descriptive import Histogram
from node.api import Member
from node.api.study.text import term_rows
from node.cli.main import lepton
from node.edge.storage import write_genesis_draft
from tests.members.test_web import EVIL, dashboard
from tests.members.test_web_access import signed_in
from tests.tools.study_cluster import PLAN, study_cluster


def write_genesis(cluster):
    """In-process members have no genesis file, which proofs need."""
    body = cluster.genesis.body
    signatures = {
        card.body.org: signature for card, signature in zip(body.cards, cluster.genesis.signatures, strict=True)
    }
    write_genesis_draft(cluster["m1"].folder.genesis, body, signatures)


async def confirmed(browser, action, fields):
    """Submit a form and confirm it. Returns the prompt."""
    status, _, prompt = await browser.open(f"/do/{action}", fields)
    assert status == 200, prompt
    seen = re.search(r'name="_seen" value="(\w+)"', prompt)[1]
    status, _, outcome = await browser.open(f"/do/{action}", {**fields, "_seen": seen})
    assert status in (200, 303), outcome
    return html.unescape(prompt)


async def test_a_study_is_approved_queried_downloaded_and_verified(tmp_path):
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, login, owner):
        write_genesis(net.cluster)
        reader = await signed_in(m1, login, "alice")
        columns = PLAN["columns"] | {"sex": {"kind": "categorical", "levels": ("F", "M", EVIL)}}
        study = (await net.propose({"columns": columns}, name=EVIL, kinds=("count",))).hex()
        (m1.folder.root / "data").mkdir(exist_ok=True)
        (m1.folder.root / "rows.csv").rename(m1.folder.root / "data" / "rows.csv")

        page = (await owner.open(f"/studies/{study}"))[2]
        assert f'href="/studies/{study}"' in (await owner.open("/"))[2]
        assert EVIL not in page
        assert all(part in page for part in (f"F, M, {html.escape(EVIL)}", "age &gt;= 50", 'value="data/rows.csv"'))
        assert "<form" not in (await reader.open(f"/studies/{study}"))[2].split("<main")[1]
        status, _, refusal = await owner.open("/do/studies.approve", {"study": study, "data": "node.toml"})
        assert (status, "Choose a file or folder that is in data/" in refusal) == (422, True)

        with (m1.folder.root / "data" / "rows.csv").open("a") as file:
            file.write("999,,F,0\n" * 3)
        fields = {"study": study, "data": "data/rows.csv", "drop_incomplete[]": "score"}
        status, _, refusal = await owner.open("/do/studies.approve", fields)
        assert (status, "column age has 999 in 3 rows" in refusal, 'name="real[lines]"' in page) == (422, True, True)
        fields["real[lines]"] = "age=999\r\n"
        assert "not differential privacy" in await confirmed(owner, "studies.approve", fields)
        await net.cluster.until_height(m1.height)
        query = await net.ask(Histogram(column="age"))
        link = f"/queries/{query.hex()}"
        assert f'href="{link}"' in (await owner.open("/"))[2]
        assert "has not finished" in (await owner.open(f"{link}/result.csv"))[2]
        assert "histogram age" in await confirmed(owner, "stats.approve", {"query": query.hex()})
        await net.ended(query)

        result = (await owner.open(link))[2]
        assert "<dt>Rows used</dt><dd>59</dd>" in result
        assert "<svg" in result
        assert f'href="{link}"' in (await reader.open(f"/studies/{study}"))[2]
        assert "Rows used" not in (await reader.open(link))[2]
        assert (await reader.open(f"{link}/result.csv"))[0] == 403
        assert (await owner.open(f"{link}/result.png"))[0] == 404
        assert (await owner.open(f"/history/search?q={query.hex()[:12]}"))[1]["Location"] == link
        for kind in ("csv", "svg", "html"):
            _, headers, file = await owner.open(f"{link}/result.{kind}")
            assert headers["Content-Disposition"].startswith("attachment")
            assert "Rows excluded" in file
        genesis = m1.folder.genesis.read_bytes()

    (tmp_path / "result.html").write_text(file)
    (tmp_path / "genesis.json").write_bytes(genesis)
    command = ["verify", str(tmp_path / "result.html"), "--genesis", str(tmp_path / "genesis.json")]
    verified = json.loads((await asyncio.to_thread(CliRunner().invoke, lepton, [*command, "--json"])).stdout)
    assert (verified["kind"], verified["query"], verified["result"]["rows"]) == ("result", query.hex(), 59)
    assert "The result is valid" in (await asyncio.to_thread(CliRunner().invoke, lepton, command)).stdout


async def test_an_amendment_shows_its_changes_first_and_its_refusal_once():
    async with study_cluster(1) as net, dashboard(net.cluster) as (m1, _, owner), Member(m1.folder.root) as member:
        first = await net.start()
        amendment = (await net.propose(amends=first, quota=7)).hex()

        page = (await owner.open(f"/studies/{amendment}"))[2]
        refused = (await owner.confirm("/do/studies.refuse", {"study": amendment, "why": "No."}))[2]

        parts = (f"an amendment to study {first.hex()[:8]}", "7 queries (was: 99", "The rows of the data that you")
        assert page.index(parts[0]) < page.index(parts[1]) < page.index(parts[2])
        assert page.index("Approve with the same data") < page.index("<summary>Approve with other data</summary>")
        assert ("ends only this amendment" in page, "This ends the study" in page) == (True, False)
        assert f"{first.hex()[:8]} is still active. To end it too, withdraw from it." in refused
        assert "an amendment" not in (await owner.open(f"/studies/{first.hex()}"))[2]
        assert ("state", "m1 refused: No.") in term_rows(await member.studies.get(amendment))


async def test_the_form_says_that_withdrawing_from_another_members_amendment_ends_the_study():
    async with study_cluster(2) as net, dashboard(net.cluster) as (_, _, owner):
        await net.propose(amends=await net.start())
        await net.approve("m1")

        page = (await owner.open(f"/studies/{net.id.hex()}"))[2]

    assert ("ends only this amendment" in page, "This ends the study" in page) == (False, True)


async def test_studies_and_queries_are_refused_and_withdrawn():
    async with study_cluster(1) as net, dashboard(net.cluster) as (_, _, owner):
        refused, active = (await net.propose()).hex(), (await net.start(kinds=())).hex()
        query = (await net.ask()).hex()

        for action, fields, page in (
            ("studies.refuse", {"study": refused}, f"/studies/{refused}"),
            ("stats.refuse", {"query": query}, f"/queries/{query}"),
            ("studies.withdraw", {"study": active}, f"/studies/{active}"),
        ):
            assert f'action="/do/{action}"' in (await owner.open(page))[2]
            status, _, text = await owner.confirm(f"/do/{action}", fields | {"why": EVIL})
            # Instead of redirecting, a withdrawal says what the others can still do.
            assert (status, "can still finish" in text) == ((200, True) if "withdraw" in action else (303, False))
            after = (await owner.open(page))[2]
            assert html.escape(EVIL) in after
            forms = re.findall('<form [^>]*action="/do/([^"]*)', after.split("<main")[1])
            assert forms == (["studies.amend", "member.purge"] if "study" in fields else [])

        assert "Needs your attention" not in (await owner.open("/"))[2]
        assert "研究" in (await owner.open("/studies", **{"Accept-Language": "zh"}))[2]
