"""A job's metrics reach TensorBoard and MLflow, through an outage and a restart."""

import threading

import pytest

from node.app.daemon.tracking import tracker
from node.app.folder.program_files import job_outputs
from node.testing.cluster import Cluster
from tests.tools.tracking import ROUNDS, FakeMlflow, expected_series, read_events, rounded, train


def has_marker(member, pattern):
    return any(member.folder.tracking.glob(pattern))


@pytest.mark.tier("release")
async def test_metrics_arrive_once_although_mlflow_hangs_for_the_whole_job():
    is_up = threading.Event()
    with FakeMlflow() as server:
        # A request that arrives during the outage hangs until it ends, and then fails.
        server.intercept = lambda _method, perform: perform() if is_up.is_set() else is_up.wait() and None
        async with Cluster(2, network="memory", settings={"tracking": {"mlflow": server.url}}) as cluster:
            job, first = await train(cluster), cluster["m1"]
            await cluster.until(lambda: all(has_marker(member, "*.tensorboard") for member in cluster.running))
            expected = {member.org: rounded(expected_series(member, job)) for member in cluster.running}
            details, outputs = first.up.backend.jobs(job)[0], job_outputs(first.folder, job)
            assert read_events(outputs.path) == {"lepton-metrics": expected["m1"]}
            assert [step for step, _ in expected["m1"]["published/auc"]] == list(range(ROUNDS + 1))

            await cluster.kill("m1")
            outputs.clear()
            await cluster.restart("m1")
            is_up.set()
            await cluster.until(lambda: all(has_marker(member, "*.mlflow-*") for member in cluster.running))

            assert list(outputs.entries()) == []
    assert sorted(run["user_id"] for run in server.runs) == ["m1", "m2"]
    for run in server.runs:
        assert server.series(run) == expected[run["user_id"]]
        assert (run["run_name"], run["status"]) == ("Illness", "FINISHED")
        assert {"key": "recipe.training.learning_rate", "value": "0.1"} in run["params"]
        assert {"key": "lepton.model", "value": details["model"]} in run["tags"]


async def test_member_that_stops_right_after_a_job_writes_its_last_metrics(monkeypatch):
    monkeypatch.setattr(tracker, "INTERVAL_S", 3_600)
    async with Cluster(1, network="memory") as cluster:
        job, member = await train(cluster), cluster["m1"]
        expected = rounded(expected_series(member, job))

        await cluster.kill("m1")

        assert read_events(member.folder.outputs) == {f"{job.hex()[:16]}/lepton-metrics": expected}
