"""Mirrors a job's settings, history and result to a run on an MLflow server.

This uses MLflow's REST API, because its client would add its imports, threads and telemetry to the daemon.
"""

import base64
import json
import os
import re
import ssl
from collections.abc import Mapping
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit

from node.app.daemon.tracking.contents import outcome_of, settings_of
from node.app.daemon.tracking.history import Point, batches
from node.base.errors import ExplainedError
from node.base.types import OrgId
from node.ledger.contracts.training import JobState, JobView

TIMEOUT_S: Final = 30.0
REPLY_BYTES_MAX: Final = 8 << 20
ERROR_CHARACTERS_MAX: Final = 300
RUNS_MAX: Final = 20
"""How many runs of one job and member to look at."""
CLIENT_CERTIFICATE: Final = "MLFLOW_TRACKING_CLIENT_CERT_PATH"
AUTHORITIES: Final = "MLFLOW_TRACKING_SERVER_CERT_PATH"
# MLflow's limits.
PARAMS_PER_REQUEST_MAX: Final = 100
KEY_CHARACTERS_MAX: Final = 250
VALUE_CHARACTERS_MAX: Final = 6_000
_SPELLED_OUT: Final = str.maketrans({"@": "_at_", "%": "percent", "+": "_plus_"})


class MlflowError(ExplainedError):
    """The server is unreachable, or has rejected a request. `code` is its `error_code`, if it gave one."""

    def __init__(self, message: str, code: str = "") -> None:
        super().__init__(message)
        self.code = code


class Server:
    """An experiment on an MLflow server. Methods block, and raise `MlflowError`. Redirects are not followed."""

    def __init__(self, url: str, experiment: str, environment: Mapping[str, str]) -> None:
        """`environment` may have credentials and a workspace, in the variables that MLflow's client reads."""
        self._url = urlsplit(url)
        self._experiment = experiment
        self._headers = {"Content-Type": "application/json", **_authorization(environment)}
        if workspace := workspace_of(environment):
            # The server rejects a name with other characters; unquoted, they could end the header.
            self._headers["X-MLFLOW-WORKSPACE"] = quote(os.fsencode(workspace))
        self._client_certificate = environment.get(CLIENT_CERTIFICATE)
        self._authorities = environment.get(AUTHORITIES)
        self.is_closed = False
        """Stops a thread that is still sending, at its next request."""

    def experiment_id(self) -> str:
        """Find or create the experiment."""
        query = urlencode({"experiment_name": self._experiment})
        try:
            experiment = self.call(f"experiments/get-by-name?{query}")["experiment"]
        except MlflowError as error:
            if error.code != "RESOURCE_DOES_NOT_EXIST":
                raise
            experiment = self.call("experiments/create", name=self._experiment)
        if experiment.get("lifecycle_stage") == "deleted":
            raise MlflowError(
                f"the experiment {self._experiment!r} is deleted: restore it, or set another `experiment`"
            )
        return str(experiment["experiment_id"])

    def call(self, method: str, **fields: Any) -> Any:
        """POST the fields, or GET if there are none, and return the decoded reply."""
        if self.is_closed:
            raise MlflowError("the daemon is stopping")
        connect = partial(HTTPSConnection, context=self._tls()) if self._url.scheme == "https" else HTTPConnection
        path, body = f"{self._url.path}/api/2.0/mlflow/{method}", json.dumps(fields).encode() if fields else None
        try:
            with closing(connect(self._url.netloc, timeout=TIMEOUT_S)) as connection:
                connection.request("POST" if fields else "GET", path, body, self._headers)
                with connection.getresponse() as response:
                    content = response.read(REPLY_BYTES_MAX)
        except (OSError, HTTPException) as error:
            advice = f"; check {AUTHORITIES} and {CLIENT_CERTIFICATE}" if isinstance(error, ssl.SSLError) else ""
            raise MlflowError(f"cannot reach the server: {str(error)[:ERROR_CHARACTERS_MAX]!r}{advice}") from error
        try:
            reply = json.loads(content)
        except ValueError:
            reply = content.decode(errors="replace")
        match reply:
            case dict() if response.status == 200:
                return reply
            case _ if response.status == 401:
                raise MlflowError(
                    "the server needs valid credentials: start the daemon with MLFLOW_TRACKING_TOKEN, or with "
                    "MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
                )
            case {"error_code": str(code), "message": str(message)}:
                raise MlflowError(f"the server rejected a request: {message[:ERROR_CHARACTERS_MAX]!r}", code)
        raise MlflowError(
            f"HTTP status {response.status} with {str(reply)[:ERROR_CHARACTERS_MAX]!r} is not a reply of MLflow's "
            "API: check the server, and `mlflow` in [tracking]"
        )

    def _tls(self) -> ssl.SSLContext:
        """Read for each request, so that a renewed certificate needs no restart."""
        authorities = self._authorities or None
        try:
            if authorities and os.path.isdir(authorities):
                context = ssl.create_default_context(capath=authorities)
            else:
                context = ssl.create_default_context(cafile=authorities)
        except OSError as error:
            raise MlflowError(f"{AUTHORITIES} must name PEM certificates, but {authorities}: {error}") from error
        if self._client_certificate:
            try:
                # Without a password, OpenSSL would prompt for that of an encrypted key.
                context.load_cert_chain(self._client_certificate, password="")
            except OSError as error:
                raise MlflowError(
                    f"{CLIENT_CERTIFICATE} must name a PEM file with a certificate and its unencrypted key, but "
                    f"{self._client_certificate}: {error}"
                ) from error
        return context


class Run:
    """One member's run of one job.

    The server says which run that is and what it has received, so no restart or lost reply causes a duplicate.
    """

    def __init__(self, server: Server, org: OrgId, history: Path) -> None:
        self._server = server
        self._org = org
        self._history = history
        self._experiment = ""
        self._id = ""
        self._is_deleted = False
        self._last_steps: dict[str, int] = {}
        self._offset = 0

    def update(self, job: JobView, now_ms: int) -> None:
        """Send what the server lacks. Blocks. After `MlflowError` or `OSError`, continue with a new `Run`."""
        if not self._id:
            self._resume(job, now_ms)
        if self._is_deleted:
            return
        for points, self._offset in batches(self._history, self._offset):  # noqa: B020
            if missing := [point for point in points if point.step > self._last_steps.get(_key(point.name), -1)]:
                self._log(metrics=[_metric(point) for point in missing])
        if not job.active:
            self._delete_empty_duplicates(job)
            self._log(tags=_entries(outcome_of(job), "lepton."))
            status = "FINISHED" if job.state is JobState.DONE else "FAILED"
            self._server.call("runs/update", run_id=self._id, status=status, end_time=now_ms)

    def _resume(self, job: JobView, now_ms: int) -> None:
        run = self._find_or_create(job, now_ms)
        self._id, self._is_deleted = run["info"]["run_id"], _is_deleted(run)
        if self._is_deleted:
            return
        metrics = run.get("data", {}).get("metrics", ())
        self._last_steps = {metric["key"]: int(metric.get("step", 0)) for metric in metrics}
        # The server rejects a changed value, which another release of Lepton could produce.
        known = {param["key"] for param in _params(run)}
        params = [param for param in _entries(settings_of(job)) if param["key"] not in known]
        for start in range(0, len(params), PARAMS_PER_REQUEST_MAX):
            self._log(params=params[start : start + PARAMS_PER_REQUEST_MAX])

    def _identity(self, job: JobView) -> dict[str, str]:
        return {"job": job.id.hex(), "member": self._org}

    def _search(self, job: JobView) -> Any:
        condition = " AND ".join(f"tags.`lepton.{name}` = '{value}'" for name, value in self._identity(job).items())
        reply = self._server.call(
            "runs/search",
            experiment_ids=[self._experiment],
            filter=condition,
            run_view_type="ALL",
            max_results=RUNS_MAX,
        )
        return reply.get("runs", [])

    def _delete_empty_duplicates(self, job: JobView) -> None:
        """A stalled server may still create a run after the request has timed out and been repeated."""
        for run in self._search(job):
            if run["info"]["run_id"] != self._id and not _params(run) and not _is_deleted(run):
                self._server.call("runs/delete", run_id=run["info"]["run_id"])

    def _find_or_create(self, job: JobView, now_ms: int) -> Any:
        experiment = self._experiment = self._server.experiment_id()
        if runs := self._search(job):
            return max(runs, key=lambda run: len(_params(run)))
        first = next((points[0].time_ms for points, _ in batches(self._history, 0) if points), now_ms)
        tags = _entries(self._identity(job) | {"proposer": job.proposer, "purpose": job.terms.purpose}, "lepton.")
        return self._server.call(
            "runs/create", experiment_id=experiment, run_name=job.name, user_id=self._org, start_time=first, tags=tags
        )["run"]

    def _log(self, **entries: list[dict[str, Any]]) -> None:
        self._server.call("runs/log-batch", run_id=self._id, **entries)


def workspace_of(environment: Mapping[str, str]) -> str:
    """The workspace's name; empty for the server's default."""
    return environment.get("MLFLOW_WORKSPACE", "").strip()


def _params(run: Any) -> Any:
    return run.get("data", {}).get("params", ())


def _is_deleted(run: Any) -> bool:
    return bool(run["info"].get("lifecycle_stage") == "deleted")


def _metric(point: Point) -> dict[str, Any]:
    return {"key": _key(point.name), "value": point.value, "step": point.step, "timestamp": point.time_ms}


def _entries(values: Mapping[str, str], prefix: str = "") -> list[dict[str, Any]]:
    unique = {_key(prefix + name): value[:VALUE_CHARACTERS_MAX] for name, value in values.items()}
    return [{"key": key, "value": value} for key, value in unique.items()]


def _key(name: str) -> str:
    """MLflow accepts only some characters, and only names that are normalized paths."""
    parts = re.sub(r"[^\w. /-]", "_", name[:KEY_CHARACTERS_MAX].translate(_SPELLED_OUT)).split("/")
    return "/".join(part if part.strip(".") else "_" * (len(part) + 1) for part in parts)[:KEY_CHARACTERS_MAX]


def _authorization(environment: Mapping[str, str]) -> dict[str, str]:
    user, password, token = (
        environment.get(f"MLFLOW_TRACKING_{name}", "") for name in ("USERNAME", "PASSWORD", "TOKEN")
    )
    if user and password:
        return {"Authorization": "Basic " + base64.b64encode(os.fsencode(f"{user}:{password}")).decode()}
    # A line break would make `http.client` raise an error that quotes the token.
    return {"Authorization": "Bearer " + re.sub(r"[^!-~]", "", token)} if token else {}
