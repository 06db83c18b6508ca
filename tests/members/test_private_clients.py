"""An analyst in a private study: through the command, Python, the HTTP API and the dashboard."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from node.analytics.errors import AnalyticsError
from node.api import InvalidArgument, Member, NotAccepted
from node.api.errors import QueryPending
from node.api.remote import RemoteMember
from node.app.documents.result_page import verify_page
from node.testing.cluster import Cluster
from tests.members.test_web import dashboard
from tests.members.test_web_studies import write_genesis
from tests.tools.private_registry import STUDY, write_registry
from tests.tools.remote_user import command, token_of
from tests.tools.sharing import use_held_keys


@asynccontextmanager
async def private_study(folder, text=STUDY):
    """The only member, its local client, its address and its dashboard."""
    async with Cluster(members=1, network="memory") as cluster:
        write_genesis(cluster)
        async with dashboard(cluster) as (member, login, browser), Member(member.folder.root, say=print) as local:
            use_held_keys(local, member)
            await local.data.add(write_registry(folder / "rows.csv", 0), "registry", label="a", purpose="research")
            await local.privacy.set_budget("registry", epsilon=8)
            (folder / "study.toml").write_text(text)
            await local.studies.approve((await local.studies.propose(folder / "study.toml")).id, data_set="registry")
            yield cluster, local, login.address, browser


async def spent_percent(local):
    privacy = (await local.studies.get())["privacy"]
    return round(100 * privacy["spent"] / privacy["limit"])


async def test_a_remote_analyst_previews_pays_once_and_saves_a_page_that_verifies(tmp_path):
    async with private_study(tmp_path) as (cluster, local, url, browser):
        login = {"LEPTON_REMOTE": url, "LEPTON_TOKEN": token_of(cluster["m1"], "ana", "admin")}
        glm = ("stats", "glm", "disease ~ age + sex", "--family", "binomial", "--spend", "30%")

        preview = " ".join((await command(*glm, "--dry-run", **login)).split())
        assert "100% of the budget now, and 70% after this query" in preview
        assert (await local.studies.get())["used"] == 0
        await command(*glm, "--out", tmp_path / "fit.html", "--out", tmp_path / "fit.json", **login)
        repeated = await command(*glm, **login)

        fit, study = json.loads((tmp_path / "fit.json").read_text()), await local.studies.get()
        assert all(text in repeated for text in ("Nothing was spent", "Cost: 30%", "Remaining: 70%", "noise"))
        assert (await spent_percent(local), study["used"]) == (30, 1)
        assert verify_page(tmp_path / "fit.html", cluster.genesis).result | {"id": fit["id"]} == fit
        pages = [(await browser.open(path))[2] for path in (f"/studies/{study['id']}", f"/queries/{fit['id']}")]
        assert "70% of the budget remains" in pages[0]
        assert "not differential privacy" not in pages[0]
        assert all(text in pages[1] for text in ("30% of the study", "70% of the budget", "noise share"))
        async with RemoteMember(url, token=login["LEPTON_TOKEN"]) as remote:
            assert "would swamp" in (await remote.stats.table1(["age"], spend="0.001%", dry_run=True)).text()
            with pytest.raises(InvalidArgument, match="percentage"):
                await remote.stats.count(spend="0.3")


async def test_only_a_new_query_or_again_pays(tmp_path):
    async with private_study(tmp_path) as (_, local, _, _):
        stats = local.stats
        for spend, problem in ((None, "100% remains. Add an option such as --spend"), ("30", "percentage")):
            with pytest.raises(InvalidArgument, match=problem):
                await stats.count(spend=spend)
        with pytest.raises(AnalyticsError, match="cannot run `cox`"):
            await stats.cox("Surv(days, disease) ~ age")

        racing = await asyncio.gather(*(stats.count(spend="10%") for _ in range(3)), return_exceptions=True)
        first = await stats.count(spend="10%")
        assert all(each.id == first.id for each in racing if not isinstance(each, NotAccepted))
        assert await spent_percent(local) == 10
        second = await stats.count(spend="10%", again=True)
        curves, later = [await stats.km("days", "disease", at=[time], spend="50%") for time in (200, 400)]
        assert (second.id != first.id, later.id, later.json["at"][0]["time"]) == (True, curves.id, 400)
        with pytest.raises(InvalidArgument, match=r"needs 40%, but .* allows at most --spend 30%"):
            await stats.count(spend="40%")
        await stats.histogram("age", spend="30%")
        with pytest.raises(InvalidArgument, match=r"is spent\. Earlier results stay free"):
            await stats.count(spend="1%")
        assert (await stats.count(spend="10%")).id == second.id

        for old, new in (("epsilon = 4.0", "epsilon = 6.0"), ("[40, 60]", "[50]")):
            (file := tmp_path / "study.toml").write_text(file.read_text().replace(old, new))
            await local.studies.approve((await local.studies.amend(file=file)).id)
            if old.startswith("epsilon"):
                assert (await stats.count(spend="10%")).id == second.id
        with pytest.raises(InvalidArgument, match=r"before an amendment changed .* add --again"):
            await stats.histogram("age", spend="30%")
        assert (await local.studies.get())["used"] == 0


async def test_an_interrupted_query_is_resumed_and_a_refunded_one_is_asked_anew(tmp_path):
    async with private_study(tmp_path, f"queries = []\n{STUDY}") as (cluster, local, url, _):
        has_asked, token = asyncio.Event(), token_of(cluster["m1"], "ana", "admin")
        async with RemoteMember(url, token=token, say=lambda _: has_asked.set()) as remote:
            asking = asyncio.create_task(remote.stats.count(spend="10%"))
            await has_asked.wait()
            asking.cancel()
        (waiting,) = await local.stats.list()
        with pytest.raises(QueryPending, match=waiting["id"][:8]):
            await local.stats.within(0).count(spend="10%")
        await local.stats.cancel(waiting["id"])

        assert (await local.stats.count(spend="10%")).id != waiting["id"]
        assert await spent_percent(local) == 10


@pytest.mark.tier("release")
async def test_the_command_amends_a_range(tmp_path):
    async with private_study(tmp_path) as (cluster, _, url, _):
        login = {"LEPTON_REMOTE": url, "LEPTON_TOKEN": token_of(cluster["m1"], "ana", "admin")}
        amend = ("study", "amend", "--derive", "decades = age / 10", "--yes")

        assert "--range decades=LOW,HIGH" in await command(*amend, fails=True, **login)
        amended = await command(*amend, "--range", "decades=1,11", **login)
        assert "decades: derived as age / 10; numeric; range 1 to 11" in amended
