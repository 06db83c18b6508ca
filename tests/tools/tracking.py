"""For tests of experiment tracking: a small job, TensorBoard's reader, and a fake MLflow server."""

import json
import random
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

import pytest

from node.app.authoring.files.job_proposal import JobProposal
from node.ledger.contracts.training import JobOptions, JobState, JobTerms, JobView
from node.ledger.protocol import LATEST
from tests.tools.unmasked import approve_unmasked

ROUNDS = 3
RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": 16, "optimiser": "sgd", "learning_rate": 0.1},
    "held_out": True,
    "seed": 0,
}


def job_view(recipe=RECIPE, id_=bytes(32)):
    """A finished job."""
    terms = JobTerms("Illness", "tests", ("north",), ROUNDS, 1, json.dumps(recipe).encode())
    return JobView(
        id_, terms.name, JobState.DONE, "", "north", 1, 2, terms, (), (1,), (), (), ROUNDS, None, 1, id_, None
    )


async def train(cluster):
    """Run a job on all members to its end, and return its id."""
    terms = JobTerms(
        "Illness", "tests", (), ROUNDS, len(cluster.running), json.dumps(RECIPE).encode(), progress_deadline_ms=60_000
    )
    proposed = await cluster["m1"].submit("training", *JobProposal(terms, JobOptions(holds_out=True)).call(LATEST))
    await cluster.until_height(proposed.height)
    job = proposed.receipt.transaction
    for member in cluster.running:
        generator = random.Random(member.org)
        ages = [generator.randint(20, 80) for _ in range(400)]
        lines = [f"{number},{age},{int(age + generator.gauss(0, 10) > 50)}" for number, age in enumerate(ages)]
        member.folder.root.joinpath("rows.csv").write_text("\n".join(["number,age,ill", *lines]))
        assert (await approve_unmasked(member, job)).accepted
    await cluster.until(lambda: all(one.up.backend.jobs(job)[0]["state"] == "done" for one in cluster.running), 120)
    return job


def expected_series(member, job):
    """The (step, value) pairs by name, from what `lepton job show` and `lepton status` report."""
    details, series = member.up.backend.jobs(job)[0], {}
    series["train/loss"] = sorted(member.up.backend.status()["losses"].items())
    for entry in details["figures"]:
        here = {name: entry["here"][name] for name in ("auc", "accuracy", "f1", "log_loss", "calibration_error")}
        values = {f"validation/{name}": value for name, value in (here | entry["here"]["metrics"]).items()}
        values["published/auc"] = entry["together"]
        if entry["training_round"] == details["model_round"]:
            values |= {f"result/{name}": value for name, value in values.items()}
        values |= {f"members/{org}/auc": value for org, value in entry["members"].items()}
        for name, value in values.items():
            if value is not None:
                series.setdefault(name, []).append((entry["training_round"], value))
    return series


def rounded(series):
    """For comparisons: losses are stored with six digits, and TensorBoard has float32."""
    return {name: [(step, pytest.approx(value, rel=1e-5)) for step, value in pairs] for name, pairs in series.items()}


def read_events(logdir):
    """The (step, value) pairs by run and name, according to TensorBoard."""
    from tensorboard.backend.event_processing.event_multiplexer import EventMultiplexer

    reader = EventMultiplexer(purge_orphaned_data=False).AddRunsFromDirectory(str(logdir)).Reload()
    return {
        run: {name: [(event.step, event.value) for event in reader.Scalars(run, name)] for name in tags["scalars"]}
        for run, tags in reader.Runs().items()
    }


class FakeMlflow(ThreadingHTTPServer):
    """The endpoints that Lepton uses. Unlike MLflow with a database, it stores a repeated point twice."""

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.has_experiment = False
        self.runs = []
        self.requests = []
        """The method and headers of each."""
        self.intercept = lambda _method, perform: perform()
        """Returns a request's status and reply, or None to close the connection."""
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def __exit__(self, *_error):
        self.shutdown()
        self.server_close()

    def series(self, run):
        series = {}
        for metric in run["metrics"]:
            series.setdefault(metric["key"], []).append((metric["step"], metric["value"]))
        return series

    def perform(self, method, fields):
        match method:
            case "experiments/get-by-name" if not self.has_experiment:
                return 404, {"error_code": "RESOURCE_DOES_NOT_EXIST", "message": "no such experiment"}
            case "experiments/get-by-name" | "experiments/create":
                self.has_experiment = True
                return 200, {"experiment_id": "1", "experiment": {"experiment_id": "1"}}
            case "runs/search":
                tags = [
                    {"key": key, "value": value} for key, value in re.findall(r"`(.+?)` = '(.+?)'", fields["filter"])
                ]
                return 200, {"runs": [_shown(run) for run in self.runs if all(tag in run["tags"] for tag in tags)]}
            case "runs/create":
                self.runs.append(fields | {"run_id": str(len(self.runs)), "metrics": [], "params": []})
                return 200, {"run": _shown(self.runs[-1])}
            case "runs/log-batch":
                assert len(fields.get("metrics", ())) <= 1000
                for kind in ("metrics", "params", "tags"):
                    self.runs[int(fields["run_id"])][kind] += fields.get(kind, ())
            case "runs/delete":
                self.runs[int(fields["run_id"])]["lifecycle_stage"] = "deleted"
            case "runs/update":
                self.runs[int(fields["run_id"])] |= fields
        return 200, {}


def _shown(run):
    latest = {metric["key"]: metric for metric in run["metrics"]}
    info = {"run_id": run["run_id"], "lifecycle_stage": run.get("lifecycle_stage", "active")}
    return {"info": info, "data": {"metrics": list(latest.values()), "params": run["params"]}}


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        fields = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        method = urlsplit(self.path).path.partition("/api/2.0/mlflow/")[2]
        self.server.requests.append((method, self.headers))
        if (reply := self.server.intercept(method, lambda: self.server.perform(method, fields))) is not None:
            self.send_response(reply[0])
            self.end_headers()
            self.wfile.write(json.dumps(reply[1]).encode())

    do_GET = do_POST

    def log_message(self, *_arguments):
        pass
