"""Queries on whole members: beside each other and training, across restarts, and with uncooperative peers."""

import hashlib
import json
import os
import signal
from pathlib import Path

import numpy as np
import pytest

from node.analytics.spec.descriptive import Count, Table1
from node.analytics.spec.formula.models import glm_query
from node.core.scheduling.scheduler import QUERIES_AT_ONCE_MAX
from node.edge.rpc import OperatorRefusal
from node.ledger.contracts import studies, training
from node.ledger.contracts.training.exact_types import QUERY_WAIT_MS
from node.testing.cluster import AheadClock
from tests.tools.approvals import pending_at
from tests.tools.proposals import proposal
from tests.tools.study_cluster import ANALYST, COUNT, WAIT_S, rows_of, study_cluster
from tests.tools.variants import in_release

OLDER = Count(cohort="older")


@pytest.mark.parametrize("count", [2, in_release(QUERIES_AT_ONCE_MAX + 2)])
async def test_an_analyst_without_data_gets_masked_counts_and_only_results_stay_on_disk(count):
    async with study_cluster() as net:
        await net.start()
        idle = [member.up.training.status() for member in net.cluster.running]

        queries = [await net.ask(OLDER if at % 2 else COUNT) for at in range(count)]
        results = [await net.result(query) for query in queries]

        assert [result["result"]["rows"] for result in results] == [210, 120] * (count // 2)
        assert (results[1]["result"]["excluded"], results[1]["sites"]) == (90, ["m1", "m2", "m3"])
        assert hashlib.sha256(results[0]["state"].encode()).digest() == net.job(queries[0]).model
        assert await net.calls("m2").result(queries[0]) == results[0]
        listed = net.read("m1", "study", study=net.id.hex()[:8])["queries"]
        assert [query["id"] for query in listed] == [query.hex() for query in reversed(queries)]
        assert {(query["analyst"], query["state"], query["masked"]) for query in listed} == {(ANALYST, "done", True)}
        await net.cluster.until(lambda: not any(map(net.sealed, net.cluster.members)), WAIT_S)
        assert [member.up.training.status() for member in net.cluster.running] == idle
        for member in net.cluster.running:
            assert member.up.backend.jobs(None) == []
            assert all(path.stat().st_size <= 32 for path in member.folder.inputs.iterdir())
            assert len(list(member.folder.models.glob("*/*"))) == len(queries)
            assert not list(member.folder.tracking.glob("*"))
            with pytest.raises(OperatorRefusal, match="is a query"):
                member.up.backend.models(queries[0])
        assert not net.calls(ANALYST).data.workers


@pytest.mark.parametrize(
    ("owners", "analyst"), [in_release(2, False), in_release(1, False), in_release(2, True), in_release(1, True)]
)
async def test_small_networks(owners, analyst):
    async with study_cluster(owners, analyst=analyst) as net:
        await net.start()

        query = await net.ask()

        assert (await net.result(query))["result"]["rows"] == [60, 130][owners - 1]
        assert (await net.ended(query))["masked"] is False


@pytest.mark.tier("release")
async def test_a_regression_and_a_cohort_table_equal_those_of_the_pooled_rows():
    async with study_cluster() as net:
        await net.start()
        rows = [row for org in net.owners for row in rows_of(org)]
        age, male, disease = np.array([(row[0], row[2] == "M", row[3]) for row in rows], float).T

        fit = await net.ask(glm_query("age ~ sex + disease", net.plans[net.id][0]))
        table = await net.ask(Table1(variables=("age",)))

        expected = np.linalg.lstsq(np.column_stack([np.ones_like(age), male, disease]), age, rcond=None)[0]
        assert [term["estimate"] for term in (await net.result(fit))["result"]["terms"]] == pytest.approx(expected)
        assert (await net.result(table))["result"]["rows"] == len(rows)


async def test_each_member_refuses_what_a_client_should_not_have_asked():
    async with study_cluster(1) as net:
        await net.start()

        def recipe(**query):
            fields = {"algorithm": "statistics", "query": {"kind": "count"} | query, "version": 4}
            return json.dumps(fields, sort_keys=True, separators=(",", ":")).encode()

        for changes, reason in [
            ({"recipe": recipe(cohort="oldest")}, "older"),
            ({"recipe": recipe(where="age == 31")}, "invalid"),
            ({"recipe": recipe() + b" "}, "not canonical"),
            ({"recipe": b'{"label":"disease"}'}, "invalid"),
            ({"recipe": b"\xff\n" + b"[" * 5000}, "invalid"),
            ({"recipe": recipe(**{"a\u202e" * 500: 1})}, "invalid"),
            ({"rounds": 50}, "terms are not those of its query"),
            ({"name": "glm"}, "terms are not those of its query"),
            ({"name": "unlisted"}, "terms are not those of its query"),
        ]:
            query = await net.ask(**changes)
            summary = await net.ended(query)

            assert (summary["state"], net.job(query).approvals) == ("refused", ()), changes
            assert reason in summary["reason"]


@pytest.mark.tier("release")
async def test_an_analyst_whose_clock_is_ahead_does_not_cancel_its_query():
    async with study_cluster() as net:
        await net.start()
        wrong_clock = AheadClock()
        wrong_clock.ahead_ms = 6 * QUERY_WAIT_MS
        net.calls(ANALYST).agent._clock = wrong_clock

        summary = await net.ended(await net.ask())

        assert (summary["state"], summary["reason"]) == ("done", "")


async def test_an_unlisted_kind_waits_for_people_beyond_ten_minutes():
    async with study_cluster(2) as net:
        await net.start(kinds=("glm",))
        approved, refused, cancelled = await net.ask(), await net.ask(), await net.ask()
        net.cluster.clock.ahead_ms = 2 * QUERY_WAIT_MS
        await net.submit(ANALYST, training.CONTRACT, "end-query", training.EndQuery(await net.ask()))

        waiting = net.read("m1", "query", query=approved.hex())
        assert (waiting["state"], waiting["awaited"]) == ("waiting", ["m1", "m2"])
        assert "does not approve count queries automatically" in waiting["decision"]
        assert (await pending_at(net.cluster["m1"]))["query"] == 3
        assert net.read(ANALYST, "query", query=approved.hex())["decision"] == ""
        with pytest.raises(OperatorRefusal, match="no result: it is waiting"):
            await net.calls(ANALYST).result(approved)
        await net.submit("m2", training.CONTRACT, "refuse", training.Refuse(refused, "no"))
        for org in net.owners:
            assert (await net.calls(org).approve_query(approved)).accepted

        assert (await net.result(approved))["result"]["rows"] == 130
        assert (await net.ended(refused))["reason"] == "m2 refused: no"
        with pytest.raises(OperatorRefusal, match="it is refused"):
            await net.calls("m1").approve_query(refused)
        assert net.read("m1", "query", query=cancelled.hex())["state"] == "waiting"


@pytest.mark.tier("release")
@pytest.mark.real_exec
async def test_the_worker_stays_warm_survives_a_crash_and_stops_with_its_study():
    async with study_cluster(1, analyst=False) as net:
        await net.start()
        workers = net.calls("m1").data.workers
        pid = workers[net.id].client.pid

        await net.run()
        assert workers[net.id].client.pid == pid
        assert "torch" not in Path(f"/proc/{pid}/maps").read_text()  # noqa: ASYNC240
        os.kill(pid, signal.SIGKILL)
        assert (await net.run())["result"]["rows"] == 60
        client = workers[net.id].client
        assert client.pid not in (None, pid)

        await net.submit("m1", studies.CONTRACT, "withdraw", studies.Withdraw(net.id, ""))
        await net.cluster.until(lambda: not workers and client.pid is None, WAIT_S)


@pytest.mark.tier("release")
async def test_queries_run_during_a_training_job_without_changing_its_status():
    recipe = {
        "label": "disease",
        "columns": [{"kind": "numeric", "name": "age"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 0,
    }
    async with study_cluster(2, analyst=False) as net:
        await net.start()
        terms = training.JobTerms("job", "tests", (), 3, 2, json.dumps(recipe).encode(), progress_deadline_ms=600_000)
        job = await net.submit("m1", training.CONTRACT, *proposal(terms))
        engine, hold = net.cluster["m1"].up.training, net.hold("m1", "reduced", skip=1)
        for org in net.owners:
            await net.cluster[org].up.backend.approve(job, "rows.csv", "", b"")
        await net.cluster.until(hold.reached.is_set, WAIT_S)
        held, plain = engine._submit, net.cluster["m1"].up.submitter.tell
        engine._submit = lambda *call: (held if job in call[2] else plain)(*call)
        before = engine.status() | {"progress": {}}

        assert (await net.run())["result"]["rows"] == 130

        assert engine.status() | {"progress": {}} == before
        assert (before["job"], list(before["losses"])) == (job.hex(), [1, 2])
        hold.released.set()
        await net.cluster.until(lambda: net.job(job).state is training.JobState.DONE, WAIT_S)
        assert [listed["id"] for listed in net.cluster["m1"].up.backend.jobs(None)] == [job.hex()]
