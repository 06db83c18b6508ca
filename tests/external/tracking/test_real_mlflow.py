"""Experiment tracking against a real MLflow server, read back with MLflow's own client."""

import asyncio
import json
import os
import signal
import socket
import subprocess
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest

from node.app.daemon.tracking.history import History, Point
from node.app.daemon.tracking.mlflow import MlflowError, Run, Server
from node.edge.transport import free_port
from node.ledger.contracts.training import JobState
from node.testing.cluster import Cluster
from tests.tools.tracking import RECIPE, expected_series, job_view, rounded, train

PYTHON = Path(os.environ["LEPTON_MLFLOW"]) / "bin" / "python"
ENVIRONMENT = {
    "PATH": os.pathsep.join((str(PYTHON.parent), os.defpath)),
    # MLflow must contact nothing but its server.
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "DO_NOT_TRACK": "true",
    "MLFLOW_MODEL_CATALOG_URI": "",
    "MLFLOW_SERVER_ENABLE_JOB_EXECUTION": "false",
}
READ_RUNS = """
import json, sys, mlflow

client = mlflow.MlflowClient(sys.argv[1])
runs = client.search_runs([client.get_experiment_by_name(sys.argv[2]).experiment_id])
history = lambda run, key: sorted((one.step, one.value) for one in client.get_metric_history(run.info.run_id, key))
print(json.dumps([
    {"name": run.info.run_name, "status": run.info.status, "params": run.data.params, "tags": run.data.tags,
     "series": {key: history(run, key) for key in run.data.metrics}}
    for run in runs
]))
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """The server's URL and process."""
    folder, port = tmp_path_factory.mktemp("mlflow"), free_port()
    options = [
        "--backend-store-uri",
        "sqlite:///mlflow.db",
        "--host",
        "127.0.0.1",
        "--port",
        str(port),
        "--workers",
        "1",
        "--enable-workspaces",
    ]
    command, environment = [PYTHON, "-m", "mlflow", "server", *options], ENVIRONMENT | {"HOME": str(folder)}
    with subprocess.Popen(command, cwd=folder, env=environment, start_new_session=True) as process:
        try:
            while not is_listening(port):
                with suppress(subprocess.TimeoutExpired):
                    pytest.fail(f"the MLflow server exited with status {process.wait(0.5)}")
            yield f"http://127.0.0.1:{port}", process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def frozen(process):
    """The server accepts connections, and performs their requests only afterwards."""
    os.killpg(process.pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGCONT)


def read_runs(url, experiment, **environment):
    output = subprocess.check_output([PYTHON, "-c", READ_RUNS, url, experiment], env=ENVIRONMENT | environment)
    runs = json.loads(output)
    return [run | {"series": {name: list(map(tuple, pairs)) for name, pairs in run["series"].items()}} for run in runs]


async def test_jobs_arrive_once_through_an_outage_and_restarts(server):
    url, process = server
    async with Cluster(2, network="memory", settings={"tracking": {"mlflow": url}}) as cluster:

        def has_sent(count):
            return all(len(list(member.folder.tracking.glob("*.mlflow-*"))) == count for member in cluster.running)

        async def train_and_remember():
            job = await train(cluster)
            for member in cluster.running:
                expected[job.hex(), member.org] = rounded(expected_series(member, job))
            models[job.hex()] = cluster["m1"].up.backend.jobs(job)[0]["model"]

        expected, models = {}, {}
        await train_and_remember()
        await cluster.until(lambda: has_sent(1), 120)
        with frozen(process):
            await train_and_remember()
            await cluster.kill("m1")
            # As after restoring a backup: only the server knows what it has.
            for path in cluster["m1"].folder.tracking.iterdir():
                path.unlink()
            await cluster.restart("m1")
        await cluster.until(lambda: has_sent(2), 120)

    runs = await asyncio.to_thread(read_runs, url, "lepton")
    assert len(runs) == 4
    assert {(run["tags"]["lepton.job"], run["tags"]["lepton.member"]): run["series"] for run in runs} == expected
    for run in runs:
        assert (run["name"], run["status"]) == ("Illness", "FINISHED")
        assert run["params"]["recipe.training.learning_rate"] == "0.1"
        assert run["tags"]["lepton.model"] == models[run["tags"]["lepton.job"]]


def test_server_accepts_every_name_and_size_that_a_job_may_have(server, tmp_path):
    names = ["top@5", "a//b", "a/../b", "a/", "f1 (%)", "a+b", "x."]
    config = {f"setting {number}: é/'": "v" * 300 for number in range(64)} | {"long": ["v" * 1000] * 8, "empty": ""}
    weights = {f"class {number}": 2 for number in range(100)}
    recipe = RECIPE | {"model": {"kind": "program", "source": "pass", "config": config}, "training": weights}
    history, job = tmp_path / "history", job_view(recipe)
    History(history).extend(Point(f"validation/{name}", step, 1e300, 1) for step in range(200) for name in names)

    for state in (JobState.TRAINING, JobState.FAILED):
        Run(Server(server[0], "odd & 'names'", {}), "north", history).update(replace(job, state=state), 2)

    (run,) = read_runs(server[0], "odd & 'names'")
    assert list(run["series"].values()) == [[(step, 1e300) for step in range(200)]] * len(names)
    assert len(run["params"]) > 166
    assert run["status"] == "FAILED"


def test_deleted_run_is_not_created_again(server, tmp_path):
    api = Server(server[0], "deleting", {})
    search = {"experiment_ids": [api.experiment_id()], "run_view_type": "ALL"}
    Run(api, "north", tmp_path / "history").update(replace(job_view(), state=JobState.TRAINING), 1)
    api.call("runs/delete", run_id=api.call("runs/search", **search)["runs"][0]["info"]["run_id"])

    Run(api, "north", tmp_path / "history").update(job_view(), 2)

    assert [run["info"]["lifecycle_stage"] for run in api.call("runs/search", **search)["runs"]] == ["deleted"]


def test_a_run_arrives_only_in_its_workspace(server, tmp_path):
    workspace = {"MLFLOW_WORKSPACE": "cardiology"}
    with pytest.raises(MlflowError, match="cardiology"):
        Server(server[0], "shared", workspace).experiment_id()
    create = "import mlflow; mlflow.create_workspace('cardiology')"
    subprocess.run([PYTHON, "-c", create], env=ENVIRONMENT | {"MLFLOW_TRACKING_URI": server[0]}, check=True)

    Run(Server(server[0], "shared", workspace), "north", tmp_path / "history").update(job_view(), 1)

    assert [run["name"] for run in read_runs(server[0], "shared", **workspace)] == ["Illness"]
    default = Server(server[0], "shared", {})
    assert not default.call("runs/search", experiment_ids=[default.experiment_id()]).get("runs")
