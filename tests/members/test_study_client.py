"""The Python client and the commands of studies, on members in this process."""

import asyncio
import re
import shlex
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from typer.testing import CliRunner

from node.analytics.errors import AnalyticsError
from node.api import DaemonRefused, InvalidArgument, QueryBlocked, QueryFailed
from node.app.consent.lifecycle.stored_approvals import read_selection
from node.cli.main import lepton
from node.testing.cluster import Cluster
from tests.tools.study_cluster import ANALYST, study_cluster
from tests.tools.trial_rows import trial_rows, write_trial

WAIT_S = 120


class Pair:
    """The analyst m1 and the data owner m2."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.questions, self.notices = [], []
        self.analyst = self.owner = None

    async def synced(self, outcome):
        await self.cluster.until_height(outcome.height, WAIT_S)
        return outcome.id

    async def propose(self, rows, edit=lambda text: text):
        root = self.cluster["m2"].folder.root
        draft = await self.owner.studies.draft(write_trial(root / "rows.csv", rows), owners=["m2"], analysts=["m1"])
        (root / "study.toml").write_text(edit(draft.text))
        return await self.synced(await self.analyst.studies.propose(root / "study.toml"))

    async def run(self, org, line):
        """Run a command in a thread, because the members need this one."""
        words = ["--dir", str(self.cluster[org].folder.root), *shlex.split(line.removeprefix("lepton "))]
        done = await asyncio.to_thread(CliRunner().invoke, lepton, words, env={"COLUMNS": "200"})
        await self.cluster.until_height(self.cluster[org].height, WAIT_S)
        return done


@asynccontextmanager
async def pair(**options):
    async with Cluster(2, network="memory", **options) as cluster, AsyncExitStack() as stack:
        net = Pair(cluster)
        net.analyst = await stack.enter_async_context(cluster["m1"].connect(say=net.notices.append))
        net.owner = await stack.enter_async_context(cluster["m2"].connect(confirm=net.questions.append))
        yield net


async def test_a_blocked_query_is_unblocked_by_the_remedy_that_the_approval_names():
    rows = trial_rows(1)
    rows[1] = ("", *rows[1][1:])
    async with pair() as net:
        study = await net.propose(rows)
        with pytest.raises(InvalidArgument, match=f"waiting for m2 to run: lepton study approve {study[:8]}"):
            await net.analyst.stats.count()
        at_m2 = f"lepton --dir {net.cluster['m2'].folder.root}"
        assert f"{at_m2} study approve {study[:8]}" in (await net.run("m2", "status")).output
        assert "study approve" not in (await net.run("m1", "status")).output
        prompt = await net.run("m2", f"study approve {study[:8]} --data rows.csv --details")
        assert "add --yes" in str(prompt.exception)
        for text in ("levels control, drug", "--no-trim-cohorts", "not differential privacy", "age, cholesterol"):
            assert text in " ".join(prompt.output.replace("│", " ").split())
        await net.synced(await net.owner.studies.approve(study[:8], "rows.csv", trim_cohorts=False))

        with pytest.raises(AnalyticsError, match=r"id you mean '?cholesterol"):
            await net.analyst.stats.table1(["cholestrol"])
        blocked = await net.run("m1", "stats histogram age --json")
        assert isinstance(blocked.exception, QueryBlocked)
        assert '"rule": "cohort-size"' in blocked.stdout
        assert "--trim-cohorts" in str(blocked.exception)
        assert (await net.analyst.studies.get())["used"] == 1

        amendment = await net.synced(await net.analyst.studies.amend())
        assert (await net.run("m2", f"study approve {amendment[:8]} --trim-cohorts --yes")).exit_code == 0
        result = await net.analyst.stats.histogram("age")

        assert (result.json["rows"], result.json["excluded"]) == (194, 6)
        assert (result.json["trimmed"], result.json["dropped"]) == (True, False)
        assert "excluded further rows" in result._repr_html_()
        assert (await net.owner.stats.result(result.id[:8])).json == result.json
        assert re.search(
            r"m1 .* histogram age --cohort complete_age .* done", (await net.run("m2", "study show")).output
        )
        with pytest.raises(InvalidArgument, match=f"was amended; use --study {amendment[:8]}"):
            await net.analyst.stats.count(study=study[:8])


@pytest.mark.tier("release")
async def test_amendments_fit_another_site_and_add_the_cohort_that_a_refusal_asks_for(tmp_path):
    rows = trial_rows(1)
    async with pair() as net:
        study = await net.propose(rows, lambda text: re.sub(r"complete_(cholesterol|cases) = .*", "", text))
        other = [(*row[:2], "placebo", *row[3:]) if at < 20 else row for at, row in enumerate(rows)]
        other = [("", *row[1:]) if at % 10 == 1 else row for at, row in enumerate(other)]
        write_trial(net.cluster["m2"].folder.root / "other.csv", other)
        with pytest.raises(DaemonRefused, match="lepton study amend --level arm=placebo"):
            await net.owner.studies.approve(study, "other.csv")

        amendment = await net.synced(await net.owner.studies.amend(data="other.csv"))
        assert [each["id"] for each in (await net.owner.studies.waiting())[0]] == [amendment]
        assert net.questions[-1].rows == (("column arm", "levels control, drug, placebo (was: levels control, drug)"),)
        await net.synced(await net.owner.studies.approve(amendment, "other.csv"))
        with pytest.raises(InvalidArgument, match="adds nothing"):
            await net.owner.studies.amend(data="other.csv")

        inexact = await net.analyst.stats.histogram("cholesterol", cohort="complete")
        again = await net.owner.stats.result(inexact.id)
        assert again.json == inexact.json
        assert "also excludes rows without" in again._repr_html_()
        with pytest.raises(AnalyticsError, match="rows that R would use") as refusal:
            await net.analyst.stats.histogram("cholesterol")
        proposed = await net.run("m1", str(refusal.value).partition("run: ")[2])
        assert (await net.run("m2", re.search(r"study approve \w+", proposed.output)[0] + " --yes")).exit_code == 0
        assert (await net.analyst.stats.histogram("cholesterol")).json["rows"] == 180

        file = tmp_path / "edited.toml"
        await net.run("m1", f"study show --out {file}")
        file.write_text(file.read_text().replace("quota = 500", "quota = 7"))
        await net.run("m1", f"study amend --file {file} --k 3")
        assert (await net.analyst.studies.get((await net.analyst.studies.list())[0]["id"]))["plan"]["k"] == 3
        assert re.search(r"quota .*\b7\b.*was: .*500", (await net.run("m2", "study show")).output)


async def test_approvals_stop_on_a_missing_code_until_it_is_declared_or_confirmed():
    rows = trial_rows(1)
    coded = [(999, *row[1:]) if at % 10 == 1 else row for at, row in enumerate(rows)]
    async with pair() as net:
        study = await net.propose(rows)
        write_trial(net.cluster["m2"].folder.root / "coded.csv", coded)
        stopped = await net.run("m2", f"study approve {study[:8]} --data coded.csv --yes")
        assert re.search("column age has 999 in 20 rows.*--missing age=999.*--real age=999", str(stopped.exception))
        assert (await net.owner.studies.get(study))["awaited"] == ["m2"]

        assert (await net.run("m2", f"study approve {study[:8]} --data coded.csv --real age=999 --yes")).exit_code == 0
        assert (await net.analyst.stats.histogram("age")).json["rows"] == 200

        # An amendment reuses the confirmation, unless the owner chooses another table.
        amendment = await net.synced(await net.analyst.studies.amend())
        assert not (await net.owner.studies.review(amendment))["problems"]
        write_trial(net.cluster["m2"].folder.root / "other.csv", coded)
        with pytest.raises(DaemonRefused, match="--missing age=999"):
            await net.owner.studies.approve(amendment, "other.csv")
        await net.synced(await net.owner.studies.approve(amendment, missing=["age=999"]))
        assert (await net.analyst.stats.histogram("age")).json["rows"] == 180


async def test_an_unlisted_query_waits_for_a_person_and_the_quota_ends_the_study():
    def restrict(text):
        return re.sub(r"queries = .*", "queries = []", text).replace("quota = 500", "quota = 3")

    async def ask():
        net.notices.clear()
        task = asyncio.ensure_future(net.analyst.stats.count())
        await net.cluster.until(lambda: net.notices, WAIT_S)
        await net.cluster.until_height(net.cluster["m1"].height, WAIT_S)
        return task, re.search(r"lepton stats approve (\w+)", net.notices[0])[1]

    async with pair() as net:
        await net.synced(await net.owner.studies.approve(await net.propose(trial_rows(1), restrict), "rows.csv"))

        task, query = await ask()
        assert f" stats approve {query}" in (await net.run("m2", "status")).output
        await net.owner.stats.approve(query)
        assert net.questions[-1].notes[0] == "m1 asks: count"
        assert (await task).json["rows"] == 200

        task, query = await ask()
        await net.run("m2", f"stats refuse {query} --why 'not in the protocol'")
        with pytest.raises(QueryFailed, match="not in the protocol"):
            await task

        task, query = await ask()
        await net.run("m1", f"stats cancel {query}")
        with pytest.raises(QueryFailed, match="cancelled"):
            await task

        with pytest.raises(
            InvalidArgument, match="has used its quota of 3 queries; to continue, run: lepton study amend"
        ):
            await net.analyst.stats.count()


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    ("automatic", "awaited"), [("count", "the daemon of m3 to respond"), ("glm", "m1, m2, m3 to approve it")]
)
async def test_a_query_tells_a_stopped_daemon_from_a_missing_approval(automatic, awaited):
    notices = []
    async with study_cluster() as net, net.cluster[ANALYST].connect(say=notices.append) as analyst:
        await net.start(kinds=(automatic,))
        await net.cluster.kill("m3")

        asking = asyncio.create_task(analyst.stats.count())
        await net.cluster.until(lambda: any(f"waiting for {awaited}." in notice for notice in notices), 30)
        asking.cancel()
        await asyncio.wait([asking])

    assert any(f"{awaited}. This member has no connection to m3." in notice for notice in notices)


@pytest.mark.tier("release")
async def test_a_study_records_its_table_relative_to_the_members_folder():
    async with study_cluster(1, analyst=False) as net:
        folder, study = net.cluster["m1"].folder, await net.propose()

        await net.approve("m1", str(folder.root / "rows.csv"))

        assert read_selection(folder, study).path == "rows.csv"
        assert (await net.ended(await net.ask()))["state"] == "done"
