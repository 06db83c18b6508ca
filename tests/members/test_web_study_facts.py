"""A study's page shows what the commands and the audit show."""

import html
import re
from functools import partial

import pytest

from node.analytics.spec.descriptive import Crosstab
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import NAME, State, Suspend, status_of
from node.web import pages
from tests.members.test_join_lineage import printed_by
from tests.members.test_opt_out import owner, start_on_data_set
from tests.members.test_opt_out_elsewhere import share_held_keys
from tests.members.test_permit_commands import command
from tests.members.test_web import dashboard
from tests.members.test_web_members import vote
from tests.members.test_web_tasks import CHINESE, states_on
from tests.tools.study_cluster import rows_of, study_cluster, write_rows

pytestmark = pytest.mark.tier("release")


def english_in(page):
    """Runs of three English words outside code."""
    text = re.sub(r"<(code|pre)\b.*?</\1>|<[^>]+>", "|", page.partition("<main")[2].partition(">")[2], flags=re.S)
    return re.findall(r"[A-Za-z']+ [a-z']+ [a-z']+[^|]*", html.unescape(text))


async def test_approval_without_a_column_and_the_count_of_its_queries():
    async with study_cluster(2, analyst=False) as bench, dashboard(bench.cluster) as (m1, _, browser):
        study = (await bench.propose(kinds=("count",))).hex()
        await bench.approve("m2")

        assert "only admins and assigned analysts see results" in (await browser.open(f"/studies/{study}"))[2]
        assert english_in((await browser.open(f"/studies/{study}", **CHINESE))[2]) == []
        async with m1.connect() as member:
            await member.studies.approve(study, m1.folder.root / "rows.csv", omit=["score"])
            await bench.cluster.until_height((await member.status())["height"])
            await bench.run()
            # This kind waits for approvals, and so reads no rows.
            await bench.ask(Crosstab(row="sex", column="disease"))

            page = (await browser.open(f"/studies/{study}?approved"))[2]
            (use,) = await member.audit.approved_uses()
            (summary,) = (await member.audit.trail())["summary"]

            assert "Your columns in use</dt><dd>age, sex, disease</dd>" in page
            assert re.search(r"your omitted columns\W+score", await command(bench.cluster, "study", "show", study))
            assert ((await member.studies.get(study))["used"], use["queries"], summary["queries"]) == (2, 1, 1)


async def test_review_is_in_chinese():
    async with study_cluster(2, analyst=False) as bench, dashboard(bench.cluster) as (m1, _, browser):
        study = (await bench.propose()).hex()
        (m1.folder.root / "data").mkdir(exist_ok=True)
        write_rows(m1, rows_of("m1"), "data/rows.csv")
        write_rows(m1, [*rows_of("m1"), *[(30, 1, "X", 0)] * 9], "data/other.csv")
        fields = {"study": study, "data": "data/rows.csv", "omit[]": "score"}

        review = (await browser.open("/do/studies.approve", fields, **CHINESE))[2]
        unfit = {**fields, "data": "data/other.csv"}
        refusals = [(await browser.open("/do/studies.approve", unfit, **language))[2] for language in ({}, CHINESE)]

        assert "_seen" in review
        assert english_in(review) == []
        assert english_in(refusals[1]) == []
        for refusal in refusals:
            assert 'name="missing[]" value="sex=X"' in refusal
            assert re.findall(r"\s--[a-z]+|lepton [a-z]+", refusal) == []


async def test_suspended_owner_blocks_the_study():
    async with study_cluster(3) as bench, dashboard(bench.cluster) as (m1, _, browser), m1.connect() as member:
        study = (await bench.start()).hex()
        state = m1.up.store.state

        await vote(bench.cluster, Suspend("m3"), "m1", "m2", bench.analyst)
        await bench.cluster.until(lambda: status_of(view(state, NAME), "m3").state is State.SUSPENDED)

        assert states_on((await browser.open("/studies"))[2]) == ["blocked"]
        assert states_on((await browser.open(f"/studies/{study}"))[2]) == ["blocked", "blocked"]
        assert "blocked" in await command(bench.cluster, "study", "list")
        assert re.search(r"suspended or left\W+m3", await command(bench.cluster, "study", "show", study))
        assert [use["state"] for use in await member.audit.approved_uses()] == ["blocked"]


async def test_a_study_that_an_opt_out_has_paused_is_paused_in_every_page_and_command(tmp_path, monkeypatch):
    async with study_cluster(2) as bench, dashboard(bench.cluster, org="m2") as (m2, _, browser), owner(m2) as member:
        study = await start_on_data_set(bench, tmp_path)
        monkeypatch.setattr(pages, "FRESH_S", 0)
        share_held_keys(monkeypatch, m2)
        lepton = partial(printed_by, m2)

        async def assert_shown(state):
            assert [use["state"] for use in await member.audit.approved_uses()] == [state]
            for path in ("/studies", "/data", "/permits?kind=study", "/data/lineage?data=rows"):
                assert {"active", "paused"} & set(states_on((await browser.open(path))[2])) == {state}, path
            assert re.search(rf"state\W+{state}", await lepton(f"permit show {study}"))
            assert f"study {study[:8]} ({state})" in await lepton("data show rows")

        await member.data.exclude("rows", column="id", ids=[7])
        await assert_shown("paused")
        await member.studies.approve(study)
        await assert_shown("active")
