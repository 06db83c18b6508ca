"""The history of a job's metrics, and its mirrors in a TensorBoard event file and an MLflow run."""

import asyncio
import math
import os
import ssl
from dataclasses import replace

import pytest
from cryptography.hazmat.primitives import serialization
from pydantic import ValidationError

from node.app.daemon.tracking.contents import settings_of
from node.app.daemon.tracking.history import NAMES_MAX, History, Point, batches
from node.app.daemon.tracking.mlflow import MlflowError, Run, Server
from node.app.daemon.tracking.sender import Sender
from node.app.daemon.tracking.tensorboard import EVENT_FILE, EventFile
from node.app.folder.settings import Folder, Tracking
from node.base.sandbox.output_folder import OutputFolder
from node.edge.telemetry import SystemClock
from node.learning.spec.families import INITIAL_ARRAYS
from node.learning.spec.settings import UNUSED_TRAINING
from node.ledger.contracts.training import JobState
from tests.tools.remote_user import write_certificate
from tests.tools.tracking import RECIPE, FakeMlflow, job_view, read_events

pytestmark = pytest.mark.tier("ci")


def losses(*steps):
    return [Point("loss", step, step / 4, 1_000 + step) for step in steps]


def pairs(*steps):
    return {"loss": [(step, step / 4) for step in steps]}


@pytest.fixture
def history(tmp_path):
    path = tmp_path / "history.jsonl"
    History(path).extend(losses(1, 2))
    return path


@pytest.fixture
def outputs(tmp_path):
    return OutputFolder(tmp_path / "outputs" / "job")


@pytest.fixture
def server():
    with FakeMlflow() as fake:
        yield fake


def new_run(server, history, **environment):
    return Run(Server(server.url, "lepton", environment), "north", history)


def stored(history):
    return [point for points, _ in batches(history, 0) for point in points]


def test_history_skips_repeated_steps_and_values_that_are_not_finite(history):
    History(history).extend([*losses(2, 3, 3), Point("loss", 4, math.nan, 0), Point("loss", 5, math.inf, 0)])

    assert stored(history) == losses(1, 2, 3)


@pytest.mark.parametrize("damage", [b'["loss", 3, 0.', b"\0\0\0\n", b"[1]\n", b"\xff\n"])
def test_history_continues_after_a_damaged_line(history, damage):
    history.write_bytes(history.read_bytes() + damage)

    History(history).extend(losses(3))

    assert stored(history) == losses(1, 2, 3)


def test_history_limits_the_number_of_names(history):
    History(history).extend([*(Point(f"m{number}", 1, 0.0, 0) for number in range(2 * NAMES_MAX)), *losses(3)])

    assert len({point.name for point in stored(history)}) == NAMES_MAX
    assert stored(history)[-1:] == losses(3)


def test_tensorboard_shows_the_metrics_next_to_the_programs_own(history, outputs):
    from torch.utils.tensorboard import SummaryWriter

    History(history).extend([Point("n" * 200, 100_000, -1e300, 0)])
    with SummaryWriter(outputs.path / "runs") as writer:
        writer.add_scalar("own", 0.5, 7)

    EventFile(history, outputs).update()

    extreme = {"n" * 200: [(100_000, pytest.approx(-3.4e38))]}
    assert read_events(outputs.path) == {"runs": {"own": [(7, 0.5)]}, "lepton-metrics": pairs(1, 2) | extreme}


def test_running_tensorboard_sees_each_point_once_across_restarts(history, outputs):
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    events = EventFile(history, outputs)
    events.update()
    reader = EventAccumulator(str((outputs.path / EVENT_FILE).parent)).Reload()

    for steps, writer in ((range(3, 5), events), (range(5, 1_500), EventFile(history, outputs))):
        History(history).extend(losses(*steps))
        writer.update()
        reader.Reload()

    assert [(event.step, event.wall_time) for event in reader.Scalars("loss")] == [
        (step, (1_000 + step) / 1000) for step in range(1, 1_500)
    ]


@pytest.mark.parametrize(
    "change", [lambda _old: b"", lambda old: old[:-3], lambda old: old + b"x", lambda old: old[:0:-1]]
)
def test_event_file_is_restored_after_the_program_changes_it(history, outputs, change):
    events, path = EventFile(history, outputs), outputs.path / EVENT_FILE
    events.update()
    original = path.read_bytes()
    path.write_bytes(change(original))

    events.update()

    assert path.read_bytes() == original


@pytest.mark.parametrize("trap", ["link", "folder link", "hard link", "pipe"])
def test_event_file_is_never_a_link_or_a_pipe(history, outputs, tmp_path, trap):
    path = outputs.path / EVENT_FILE
    secret = tmp_path / path.name
    secret.write_text("secret")
    outputs.create()
    if trap == "folder link":
        path.parent.symlink_to(tmp_path)
    else:
        path.parent.mkdir()
        {"link": path.symlink_to, "hard link": path.hardlink_to, "pipe": lambda _target: os.mkfifo(path)}[trap](secret)

    with pytest.raises(OSError, match="lepton"):
        EventFile(history, outputs).update()

    assert secret.read_text() == "secret"


@pytest.mark.parametrize("lost", range(10))
def test_lost_reply_causes_no_duplicate(server, history, lost):
    History(history).extend(losses(*range(3, 1_100)))
    server.intercept = lambda _method, perform: perform() and None if len(server.requests) == lost + 1 else perform()

    with pytest.raises(MlflowError, match="cannot reach"):
        new_run(server, history).update(job_view(), 5_000)
    new_run(server, history).update(job_view(), 6_000)

    (run,) = server.runs
    assert server.series(run) == pairs(*range(1, 1_100))
    assert len(run["params"]) == len(settings_of(job_view()))
    assert (run["start_time"], run["status"]) == (1_001, "FINISHED")


def test_running_job_sends_only_new_points_and_then_why_it_failed(server, history):
    run, job = new_run(server, history), replace(job_view(), state=JobState.TRAINING)
    run.update(job, 0)
    History(history).extend(losses(3))
    server.requests.clear()

    run.update(job, 0)
    assert [method for method, _ in server.requests] == ["runs/log-batch"]
    run.update(replace(job, state=JobState.FAILED, reason="too few members"), 0)

    assert server.series(server.runs[0]) == pairs(1, 2, 3)
    assert server.runs[0]["status"] == "FAILED"
    assert {"key": "lepton.reason", "value": "too few members"} in server.runs[0]["tags"]


def test_run_that_a_stalled_server_creates_late_is_deleted(server, history):
    stalled = []
    server.intercept = lambda method, perform: stalled.append(perform) if method == "runs/create" else perform()
    with pytest.raises(MlflowError):
        new_run(server, history).update(job_view(), 0)
    server.intercept = lambda _method, perform: perform()
    new_run(server, history).update(replace(job_view(), state=JobState.TRAINING), 0)
    stalled[0]()

    new_run(server, history).update(job_view(), 0)

    assert [run.get("lifecycle_stage") for run in server.runs] == [None, "deleted"]
    assert server.series(server.runs[0]) == pairs(1, 2)


def test_names_that_mlflow_rejects_are_rewritten_and_stay_distinct(server, history):
    keys = {"top@5": "top_at_5", "top+5": "top_plus_5", "f1 (%)": "f1 _percent_", "a//b": "a/_/b", "a/../b": "a/___/b"}
    History(history).extend(Point(name, 1, 0.0, 0) for name in keys)

    new_run(server, history).update(job_view(), 0)

    assert list(server.series(server.runs[0])) == ["loss", *keys.values()]


def test_deleted_run_stays_deleted(server, history):
    new_run(server, history).update(replace(job_view(), state=JobState.TRAINING), 0)
    server.runs[0]["lifecycle_stage"] = "deleted"

    new_run(server, history).update(job_view(), 0)

    assert ["status" in run for run in server.runs] == [False]


@pytest.mark.parametrize(
    ("environment", "header"),
    [
        ({}, None),
        ({"MLFLOW_TRACKING_TOKEN": "abc\n"}, "Bearer abc"),
        (
            {"MLFLOW_TRACKING_USERNAME": "Aladdin", "MLFLOW_TRACKING_PASSWORD": "open sesame"},
            "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==",
        ),
    ],
)
def test_credentials_come_from_mlflows_variables(server, history, environment, header):
    new_run(server, history, **environment).update(job_view(), 0)

    assert {headers["Authorization"] for _, headers in server.requests} == {header}


@pytest.mark.parametrize(
    ("reply", "message"),
    [
        ((401, "who?"), "MLFLOW_TRACKING_TOKEN"),
        ((302, "moved"), "status 302"),
        ((200, "<html>"), r"check the server, and `mlflow` in \[tracking\]"),
        ((403, {"error_code": "PERMISSION_DENIED", "message": "no\x1b"}), r"rejected a request: 'no\\x1b'"),
        ((200, {"experiment": {"lifecycle_stage": "deleted"}}), "restore it"),
    ],
)
def test_errors_say_what_to_do(server, history, reply, message):
    server.intercept = lambda _method, _perform: reply

    with pytest.raises(MlflowError, match=message):
        new_run(server, history).update(job_view(), 0)


def test_terms_are_parameters_under_their_json_names():
    settings = settings_of(job_view())

    assert {name for name in settings if not name.startswith("recipe.")} == {
        *("rounds", "minimum", "participants", "deadline_ms", "weight_cap"),
        *(f"aggregation.{name}" for name in ("secure", "rule", "max_byzantine", "bits", "momentum")),
    }


@pytest.mark.parametrize("training", [dict(UNUSED_TRAINING), RECIPE["training"]])
def test_program_with_its_own_loop_has_no_placeholder_settings(training):
    model = {"kind": "program", "source": "pass", "config": {INITIAL_ARRAYS: "start", "lr": 0.1}}
    recipe = {"model": model, "training": training, "seed": 0, "clip": 10.0, "columns": []}

    settings = settings_of(job_view(recipe))

    assert settings["recipe.model.config.lr"] == "0.1"
    assert [name for name in settings if any(part in name for part in ("training", "clip", "source", "columns"))] == []
    assert ("recipe.seed" in settings) == (training != UNUSED_TRAINING)


@pytest.mark.parametrize(
    "url", ["mlruns", "file:///mlruns", "http://", "http://a:99999", "http://a/#/b", "http://u:secret@a"]
)
def test_invalid_url_is_rejected_without_quoting_it(url):
    with pytest.raises(ValidationError, match="URL") as raised:
        Tracking(mlflow=url)

    assert "secret" not in str(raised.value)


def test_url_may_have_a_prefix_and_an_ipv6_address():
    assert Tracking(mlflow="https://[::1]:5000/mlflow/").mlflow == "https://[::1]:5000/mlflow"


@pytest.mark.parametrize(("value", "header"), [(" team-a\n", "team-a"), (" ", None), ("a\r\nX: b", "a%0D%0AX%3A%20b")])
def test_every_request_names_the_workspace(server, history, value, header):
    new_run(server, history, MLFLOW_WORKSPACE=value).update(job_view(), 0)

    assert {headers["X-MLFLOW-WORKSPACE"] for _, headers in server.requests} == {header}


async def test_a_job_that_one_workspace_has_is_still_due_to_another(server, tmp_path, monkeypatch):
    def sender(workspace):
        monkeypatch.setenv("MLFLOW_WORKSPACE", workspace)
        return Sender("north", Folder(tmp_path), Tracking(mlflow=server.url), SystemClock())

    Folder(tmp_path).tracking.mkdir()
    first, job = sender("a"), job_view()
    first.send(job)
    sending = asyncio.create_task(first.run())
    async with asyncio.timeout(60):
        while first.needs(job.id):
            await asyncio.wait([sending], timeout=0.01)
    sending.cancel()

    assert [sender(workspace).needs(job.id) for workspace in ("a", "b", "")] == [False, True, True]


def test_a_server_that_requires_a_client_certificate(tmp_path, history):
    own, client, stranger = (str(write_certificate(tmp_path / name)) for name in ("server", "client", "stranger"))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=client)
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.load_cert_chain(own)

    def send(authority, certificate):
        environment = {"MLFLOW_TRACKING_SERVER_CERT_PATH": authority, "MLFLOW_TRACKING_CLIENT_CERT_PATH": certificate}
        new_run(server, history, **environment).update(job_view(), 0)

    with FakeMlflow(tls) as server:
        for authority, certificate in ((own, ""), (own, stranger), ("", client), (stranger, client)):
            with pytest.raises(MlflowError, match="cannot reach the server"):
                send(authority, certificate)
        assert server.requests == []
        send(own, client)

    assert [server.series(run) for run in server.runs] == [pairs(1, 2)]


@pytest.mark.parametrize("variable", ["MLFLOW_TRACKING_CLIENT_CERT_PATH", "MLFLOW_TRACKING_SERVER_CERT_PATH"])
@pytest.mark.parametrize("name", ["missing", "history.jsonl"])
def test_an_unusable_certificate_file_is_named(server, history, variable, name):
    with pytest.raises(MlflowError, match=f"{variable} must name .*{name}"):
        Server(server.url.replace("http", "https"), "lepton", {variable: str(history.parent / name)}).experiment_id()


def test_an_encrypted_client_key_is_an_error_and_no_prompt(server, tmp_path):
    file = write_certificate(tmp_path / "client.pem")
    encrypted = serialization.load_pem_private_key(file.read_bytes(), None).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"secret")
    )
    file.write_bytes(file.read_bytes().partition(b"-----BEGIN PRIVATE")[0] + encrypted)
    environment = {"MLFLOW_TRACKING_CLIENT_CERT_PATH": str(file)}

    with pytest.raises(MlflowError, match="its unencrypted key"):
        Server(server.url.replace("http", "https"), "lepton", environment).experiment_id()
