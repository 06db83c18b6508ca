"""A patient opts out: studies, jobs, tasks, transfers, later versions and privacy budgets."""

import asyncio
import csv
import io
import shutil
import sqlite3
import statistics
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest
from pyarrow import parquet

from node.analytics.data import row_sets
from node.analytics.spec.descriptive import Table1
from node.api import DaemonRefused, Member
from node.api.remote import Forbidden, RemoteMember
from node.api.training.validation import validation_query
from node.app.consent.lifecycle.study_records import StudyRecords
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.settings import Settings, write_settings
from node.base.codec import encode
from node.base.errors import ExplainedError
from node.base.ports import LinkError
from node.edge.rpc import AWAITS_SECOND
from node.edge.vault import open_source
from node.engine.exchange.requests import ask_for
from node.engine.transfer.requests import ChunksRequest, DigestsRequest, EnvelopeRequest, Fetching
from node.ledger.contracts import sharing, tasks, training
from node.ledger.contracts.access import Operation
from node.ledger.contracts.contract import view
from node.testing.cluster import Cluster
from node.web.notifications.events import current_events
from tests.members import test_person_budgets as budgets
from tests.members import test_validation as validation
from tests.members.test_web import dashboard
from tests.members.test_web_studies import confirmed
from tests.tools.inline_statistics import inline_statistics, statistics_processes  # noqa: F401
from tests.tools.remote_user import token_of
from tests.tools.sharing import add_rows, fetched, grant, held_vault, use_held_keys
from tests.tools.study_cluster import PLAN, WAIT_S, rows_of, study_cluster
from tests.tools.tree_jobs import tree_job, tree_members
from tests.tools.variants import in_release

pytestmark = pytest.mark.usefixtures("inline_statistics")

DATA = "m2/rows"
DESCRIPTION = {"label": "Rows", "purpose": "tests"}
AGES = Table1(variables=("age",))


PERSONS = ["repeated-persons:id"]
"""What a guarded study of `table` needs."""


def table(org="m2", rows=None):
    """Each person has two rows, and the ids are 000, 001, ..."""
    lines = (f"{at // 2:03},{','.join(map(str, row))}\n" for at, row in enumerate(rows or rows_of(org)))
    return f"id,{','.join(PLAN['columns'])}\n" + "".join(lines)


@asynccontextmanager
async def owner(member, **options):
    async with member.connect(**{"say": lambda note: None} | options) as connected:
        use_held_keys(connected, member)
        yield connected


def stored(member, number=None):
    vault = held_vault(member)
    with vault.open(vault.records.version("rows", number)) as file:
        return file.read()


def ids_in(member):
    return {row["id"] for row in csv.DictReader(io.StringIO(stored(member).decode()))}


async def start_on_data_set(bench, tmp_path):
    await add_rows(bench.cluster, DATA, table(), tmp_path)
    study = await bench.propose()
    await bench.approve("m1")
    await bench.approve("m2", "", data_set=DATA, accept=PERSONS)
    return study.hex()


async def assert_results_lack(bench, persons):
    rows = [*rows_of("m1"), *(row for at, row in enumerate(rows_of("m2")) if at // 2 not in persons)]
    result = (await bench.run(AGES))["result"]
    (age,) = result["variables"]
    assert result["rows"] == len(rows)
    assert age["overall"]["mean"] == pytest.approx(statistics.mean(row[0] for row in rows), rel=1e-12)
    assert age["overall"]["sd"] == pytest.approx(statistics.stdev(row[0] for row in rows), rel=1e-12)


@pytest.mark.usefixtures("statistics_processes")
async def test_a_study_pauses_and_resumes_without_the_persons(tmp_path):
    questions = []
    async with (
        study_cluster(2) as bench,
        owner(m2 := bench.cluster["m2"], confirm=questions.append) as member,
    ):
        study = await start_on_data_set(bench, tmp_path)
        await assert_results_lack(bench, ())
        on_ledger = bench.read("analyst", "study", study=study)["sites"]

        excluded = await member.data.exclude("rows", column="id", ids=[7, "20.0", "nobody"])

        assert (excluded.version, excluded.rows, excluded.unmatched) == (2, 4, ("nobody",))
        assert f"lepton study approve {study[:8]}" in questions[0].notes[0]
        assert "m2 refused: It has paused the study" in (await bench.ended(await bench.ask()))["reason"]
        await bench.cluster.until(lambda: not m2.up.studies.data.workers)
        assert [(one["id"], one["paused"]) for one in (await member.studies.waiting())[0]] == [(study, True)]
        with pytest.raises(DaemonRefused, match="without data or options"):
            await member.studies.approve(study, data_set="rows@1")

        assert (await member.studies.approve(study)).transaction == b""

        assert "can expose the excluded persons" in questions[-1].notes[0]
        assert await member.studies.waiting() == ([], [])
        await assert_results_lack(bench, (7, 20))
        first, second = sharing.versions(view(m2.up.store.state, sharing.NAME), DATA)
        on_ledger["m2"] |= {"latest_version": 2, "latest_version_ms": second.registered_ms}
        assert bench.read("analyst", "study", study=study)["sites"] == on_ledger
        assert (first.description, first.columns) == (second.description, second.columns)
        trail = "".join(path.read_text() for path in AuditTrail(m2.folder).files())
        assert ("persons-excluded" in trail, "study-resumed" in trail, "nobody" in trail) == (True, True, False)

        await member.data.exclude("rows", column="id", ids=[7, 8])
        assert (await bench.ended(await bench.ask()))["state"] == "refused"
        await member.studies.approve(study)
        await member.data.remove("rows", version=1)
        await bench.propose(amends=bytes.fromhex(study))
        await bench.approve("m1", "")
        await bench.approve("m2", "")
        await assert_results_lack(bench, (7, 8, 20))


async def test_a_new_study_cannot_use_an_earlier_version_or_a_copy(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        await start_on_data_set(bench, tmp_path)
        await bench.run()
        await member.data.exclude("rows", column="id", ids=["007"])
        (m2.folder.root / "copy.csv").write_text(table())
        study = (await bench.propose()).hex()

        for data in ({"data_set": "rows@1"}, {"data": "copy.csv"}):
            with pytest.raises(DaemonRefused, match="were excluded"):
                await member.studies.approve(study, **data)
        outcome = await member.studies.approve(study, data_set="rows", accept=PERSONS)

        assert "can expose the excluded persons" in " ".join(outcome.notes)
        assert "rows@1" not in " ".join(outcome.notes)
        vault = held_vault(m2)
        history = StudyRecords(m2.folder, vault.sealer).history(vault.sha256(vault.records.version("rows")))
        assert [row_sets.decode_record(record).rows for record in history.cohorts] == [(1 << 68) - 1]
        assert history.owners == (("m1", "m2"),)


@pytest.mark.parametrize("is_imported", [False, in_release(True)])
async def test_a_study_on_a_plain_file_resumes_on_the_data_set(tmp_path, is_imported):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        (file := (tmp_path if is_imported else m2.folder.root) / "own.csv").write_text(table())
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        await bench.cluster.until_height((await member.studies.approve(study, file, accept=PERSONS)).height)
        await bench.run()

        await member.data.add(file, "rows", **DESCRIPTION)
        excluded = await member.data.exclude("rows", column="id", ids=[3])

        assert [study[:8] in name for name in excluded.stopped] == [True]
        assert (await bench.ended(await bench.ask()))["state"] == "refused"
        await member.studies.approve(study)
        file.unlink()
        await assert_results_lack(bench, (3,))


async def test_a_running_query_ends_and_is_not_resumed_on_other_rows(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(bench.cluster["m2"]) as member:
        study = await start_on_data_set(bench, tmp_path)
        hold = bench.hold("m2", "commit")
        query = await bench.ask(AGES)
        await hold.reached.wait()

        await member.data.exclude("rows", column="id", ids=[3])

        with pytest.raises(DaemonRefused, match="began before the exclusion"):
            await member.studies.approve(study)
        hold.released.set()
        assert (await bench.ended(query))["state"] == "failed"
        await member.studies.approve(study)
        await assert_results_lack(bench, (3,))


async def test_the_dashboard_lists_and_resumes_a_paused_study(tmp_path):
    async with study_cluster(1) as bench:
        await add_rows(bench.cluster, "m1/rows", table("m1"), tmp_path)
        study = (await bench.propose()).hex()
        await bench.approve("m1", "", data_set="m1/rows", accept=PERSONS)
        async with owner(bench.cluster["m1"]) as member:
            await member.data.exclude("rows", column="id", ids=[3])
            titles = [event.title for event in await current_events(member, "m1")]
            assert titles == ["A study is paused until you decide", "Retired versions wait to be erased"]

        async with dashboard(bench.cluster) as (_, _, browser):
            for path in ("/studies", f"/studies/{study}"):
                page = (await browser.open(path))[2]
                assert (">paused<" in page, ">active<" in page) == (True, False)
            assert "paused after an opt-out" in (await browser.open("/"))[2]
            assert "Accept and resume" in (await browser.open(f"/studies/{study}"))[2]
            assert "can expose" in await confirmed(browser, "studies.approve", {"study": study})

        assert (await bench.run())["result"]["rows"] == 58


async def test_resuming_through_the_api_needs_two_approvers(tmp_path):
    async with study_cluster(1, settings={"approvals": {"people": 2}}) as bench:
        await add_rows(bench.cluster, "m1/rows", table("m1"), tmp_path)
        study = (await bench.propose()).hex()
        async with dashboard(bench.cluster) as (m1, login, _), AsyncExitStack() as stack:
            ana, bea, cem = [
                await stack.enter_async_context(RemoteMember(login.address, token=token_of(m1, name, role)))
                for name, role in (("ana", "analyst"), ("bea", "approver"), ("cem", "approver"))
            ]
            for approver in (bea, cem):
                await approver.studies.approve(study, data_set="rows", accept=PERSONS)
            await bench.cluster.until_height(m1.height)
            use_held_keys(local := await stack.enter_async_context(Member(m1.folder.root, say=print)), m1)

            for person in (3, 4):
                await local.data.exclude("rows", column="id", ids=[person])
                with pytest.raises(Forbidden):
                    await ana.studies.approve(study)
                assert (await bea.studies.approve(study)).code == AWAITS_SECOND
                assert (await cem.studies.get(study))["paused"]
                assert (await bench.ended(await bench.ask()))["state"] == "refused"
                assert (await cem.studies.approve(study)).accepted

        assert (await bench.run())["result"]["rows"] == 56


def delay_stop_until_review(data):
    """End the worker's stop just after a resumption has decrypted its rows, unless that waits for the stop."""
    (worker,) = data.workers.values()
    stop, review, is_decrypted = worker.client.stop, data.review, asyncio.Event()

    async def stop_late():
        await stop()
        await asyncio.wait([waiting := asyncio.ensure_future(is_decrypted.wait())], timeout=1)
        waiting.cancel()

    async def review_late(*arguments):
        is_decrypted.set()
        await asyncio.sleep(0.1)
        return await review(*arguments)

    worker.client.stop, data.review = stop_late, review_late


@pytest.mark.usefixtures("statistics_processes")
async def test_a_study_pauses_while_the_ledger_is_stalled(tmp_path):
    async with study_cluster(2, analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        (m2.folder.root / "own.csv").write_text(table())
        study = (await bench.propose()).hex()
        await bench.approve("m1")
        await bench.approve("m2", "own.csv", accept=PERSONS)
        await bench.run()
        held_vault(m2).add(open_source(m2.folder.root / "own.csv"), "rows", **DESCRIPTION, now_ms=1)
        await bench.cluster.kill("m1")
        delay_stop_until_review(m2.up.studies.data)

        await member.data.exclude("rows", column="id", ids=[3])

        assert (await member.studies.get(study))["paused"]
        await bench.cluster.until(lambda: not m2.up.studies.data.workers)
        assert (await member.studies.approve(study)).accepted


async def test_the_held_out_rows_of_a_job_are_no_longer_used():
    async with study_cluster(analyst=False) as bench, owner(m2 := bench.cluster["m2"]) as member:
        job = await validation.train(bench)
        await bench.start(kinds=("validate",))
        await member.data.add(file := m2.folder.root / "job.csv", "rows", **DESCRIPTION)

        await member.data.exclude("rows", column="age", ids=[file.read_text().split()[1].partition(",")[0]])

        refused = await bench.ended(await bench.ask(validation_query(job)))
        assert refused["reason"].startswith("m2 refused: It no longer uses the data that it approved for job")
        assert "cannot answer" not in str((await member.studies.get(refused["study"]))["notes"])
        with pytest.raises(ExplainedError, match="persons were excluded"):
            await member.models.evaluate(job["id"])


async def test_a_task_runs_only_on_the_new_version(tmp_path):
    async with Cluster(2, network="memory") as cluster, cluster["m1"].connect() as requester:
        await add_rows(cluster, DATA, table(), tmp_path)
        await grant(cluster, DATA, "m1", Operation.STATISTICS)
        (file := tmp_path / "task.toml").write_text(f'program = "statistics"\npurpose = "tests"\ndata = ["{DATA}"]\n')

        async def why_stopped_later():
            await cluster.until_height((outcome := await requester.tasks.run(file)).height)
            task = tasks.task(view(cluster["m2"].up.store.state, tasks.NAME), outcome.transaction)
            return lambda: cluster["m2"].up._gate.why_not_task(outcome.transaction, task)

        earlier = await why_stopped_later()
        assert earlier() is None
        async with owner(cluster["m2"]) as member:
            await cluster.until_height((await member.data.exclude("rows", column="id", ids=[3])).outcome.height)

        assert "no longer in use" in earlier()
        assert (await why_stopped_later())() is None


async def test_nothing_of_an_earlier_version_is_served_although_the_ledger_lacks_the_new_one(tmp_path):
    async with Cluster(2, network="memory") as cluster:
        m1, m2, notes = cluster["m1"], cluster["m2"], []
        await add_rows(cluster, DATA, table(), tmp_path)
        await grant(cluster, DATA, "m1", Operation.DOWNLOAD)
        claim = Fetching(bytes.fromhex((await fetched(m1, DATA))["fetch"]))
        requests = [
            encode(ask_for(one))
            for one in (DigestsRequest(claim), ChunksRequest(claim, 0, 1), EnvelopeRequest(claim.fetch))
        ]
        for request in requests:
            assert await anext(m1.up.transport.fetch("m2", request))
        write_settings(m2.folder.root, Settings(org="m2", listen=m2.listen))

        async with Member(m2.folder.root, say=notes.append) as unconnected:
            use_held_keys(unconnected, m2)
            excluded = await unconnected.data.exclude("rows", column="id", ids=[3])

        assert (excluded.is_pending, any("Repeat this command" in note for note in notes)) == (True, True)
        for request in requests:
            with pytest.raises(LinkError, match="that version of the data is no longer in use"):
                await anext(m1.up.transport.fetch("m2", request))
        async with owner(m2) as member:
            with pytest.raises(ExplainedError, match=r"were excluded.*on rows, or on the data set"):
                await member.data.extract("rows", tmp_path / "out", version=1)
            with pytest.raises(ExplainedError, match="were excluded"):
                await member.data.convert("rows", out=tmp_path / "out.csv", version=1)
            assert not any("data-exported" in path.read_text() for path in AuditTrail(m2.folder).files())
            repeated = await member.data.exclude("rows", column="id", ids=[3])
        assert (repeated.version, repeated.rows, repeated.is_pending) == (2, 0, False)
        await cluster.until_height(repeated.outcome.height)
        async with owner(m2) as member:
            (withheld,) = [item for item in await member.inbox() if item["kind"] == "version"]
            await member.permits.confirm(withheld["id"], accept=["shows-who-left"])
        assert (await fetched(m1, DATA))["state"] == "here"
        vault = held_vault(m1)
        assert vault.open(vault.received("m2").version("rows")).read() == stored(m2)


async def test_later_versions_lack_the_persons_also_after_a_restore(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        file = tmp_path / "rows.csv"
        await add_rows(cluster, DATA, table(), tmp_path)
        file.write_text("\ufeffid\r\n3\r\n35\r\nsecret-id\r\n")
        assert (await member.data.exclude("rows", column="id", ids=file)).unmatched == ("35", "secret-id")
        assert not any(b"secret-id" in path.read_bytes() for path in m2.folder.root.rglob("*") if path.is_file())
        shutil.copytree(m2.folder.vault, tmp_path / "backup")
        shutil.rmtree(m2.folder.vault)
        shutil.copytree(tmp_path / "backup", m2.folder.vault)

        file.write_text(table(rows=rows_of("m3")))
        await member.data.add(file, "rows", **DESCRIPTION)

        assert ids_in(m2) == {f"{id_:03}" for id_ in range(40)} - {"003", "035"}
        with pytest.raises(ExplainedError, match="add it with --name rows"):
            await member.data.add(file, "other", **DESCRIPTION)
        file.write_text(table().replace("id,", "key,", 1))
        with pytest.raises(ExplainedError, match=r"nothing was added.*no column id"):
            await member.data.add(file, "rows", **DESCRIPTION)
        (m2.folder.vault / "exclusions" / "rows.ids").unlink()
        with pytest.raises(ExplainedError, match="is missing: restore"):
            await member.data.add(file, "rows", **DESCRIPTION)


async def test_ids_that_only_an_earlier_version_has_stop_only_that_one(tmp_path):
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        for org in ("m1", "m3", "m2"):
            await add_rows(cluster, DATA, table(org), tmp_path)

        excluded = await member.data.exclude("rows", column="id", ids=[39])

        assert (excluded.version, excluded.rows, excluded.unmatched) == (3, 0, ())
        assert (stored(m2, 1), stored(m2, 3)) == (table("m1").encode(), table("m2").encode())
        with pytest.raises(ExplainedError, match="were excluded"):
            stored(m2, 2)


async def test_a_refresh_from_a_database_lacks_the_persons():
    async with Cluster(["m2"], network="memory") as cluster, owner(m2 := cluster["m2"]) as member:
        with (m2.folder.root / "node.toml").open("a") as settings:
            settings.write('\n[sources.db]\nurl = "sqlite:///rows.db"\n')

        def insert(*ids):
            with closing(sqlite3.connect(m2.folder.root / "rows.db")) as database, database:
                database.execute("CREATE TABLE IF NOT EXISTS rows (id INTEGER, age INTEGER)")
                database.executemany("INSERT INTO rows VALUES (?, 50)", [(2**53 + id_,) for id_ in ids])

        insert(0, 1, 2)
        await member.data.add_query("db", "SELECT * FROM rows ORDER BY id", "rows", **DESCRIPTION)
        await member.data.exclude("rows", column="id", ids=[2**53 + 1, 2**53 + 3])
        assert (await member.data.refresh("rows")).outcome is None
        insert(*[1] * 50)
        assert (await member.data.refresh("rows")).outcome is None
        insert(1, 3, 4)

        assert (await member.data.refresh("rows")).version == 3

        assert parquet.read_table(io.BytesIO(stored(m2)))["id"].to_pylist() == [2**53, 2**53 + 2, 2**53 + 4]


async def test_a_running_job_loses_this_member(tmp_path):
    async with tree_members(tmp_path, 2) as network:
        cluster, member = network.cluster, network.clients["m2"]
        header, *lines = network.files["m2"].read_text().splitlines()
        await add_rows(
            cluster, DATA, f"id,{header}\n" + "".join(f"{at},{line}\n" for at, line in enumerate(lines)), tmp_path
        )
        id_ = await network.propose(tree_job(rounds=500, held_out=False))
        data = {org: {"data": file} for org, file in network.files.items()} | {"m2": {"data_set": DATA}}
        await asyncio.gather(*(each.jobs.approve(id_, **data[org]) for org, each in network.clients.items()))

        def job():
            return training.job(view(cluster["m1"].up.store.state, training.CONTRACT), bytes.fromhex(id_))

        await cluster.until(lambda: job().training_round > 1, WAIT_S)
        use_held_keys(member, cluster["m2"])

        with pytest.warns(UserWarning, match="lepton data erase rows"):
            excluded = await member.data.exclude("rows", column="id", ids=[5])

        assert [id_[:8] in name for name in excluded.stopped] == [True]
        with pytest.raises(DaemonRefused, match="only a study takes NAME@NUMBER"):
            await member.jobs.approve(await network.propose(tree_job(held_out=False)), data_set="rows@1")
        await cluster.until(lambda: job().is_left_out("m2"), WAIT_S)


@pytest.mark.parametrize(("unit", "count"), [in_release(None, 300), (budgets.ID, 100)])
async def test_a_budget_keeps_what_was_spent_and_its_count(tmp_path, unit, count):
    async with (
        Cluster(2, network="memory") as cluster,
        owner(cluster["m1"]) as member,
        cluster["m2"].connect() as other,
    ):
        await add_rows(cluster, budgets.DATA, budgets.ROWS, tmp_path)
        (cluster["m2"].folder.root / "rows.csv").write_text(budgets.ROWS)
        await member.privacy.set_budget("visits", epsilon=6.5, unit=unit)

        async def train():
            id_ = await budgets.propose(cluster, unit)
            accept = [] if unit else ["persons-unprotected"]
            await cluster.until_height((await member.jobs.approve(id_, data_set="visits", accept=accept)).height)
            await other.jobs.approve(id_, "rows.csv", accept=accept)
            await cluster.until(lambda: budgets.job_of(cluster, id_).state is training.JobState.DONE, WAIT_S)
            return await member.jobs.get(id_)

        before, spent = await train(), await member.privacy.show()

        await member.data.exclude("visits", column=budgets.ID, ids=["p1", "p2"])

        assert await member.privacy.show() == spent
        after = await train()
        assert (before["rows"]["m1"], after["rows"]["m1"], after["used"]["m1"][0]["version"]) == (count, count, 2)
        with pytest.raises(ExplainedError, match="budget"):
            await train()
