"""Decides when to send what to MLflow. An outage only makes its queue wait."""

import asyncio
import hashlib
import os
from functools import partial
from typing import Final

import structlog

from node.app.daemon.tracking.history import HISTORY, job_file
from node.app.daemon.tracking.mlflow import MlflowError, Run, Server, workspace_of
from node.app.folder.settings import Folder, Tracking
from node.base.atomic_files import PRIVATE
from node.base.ports import Clock
from node.base.threads import run_in_thread
from node.base.types import Digest, OrgId
from node.ledger.contracts.training import JobView

log = structlog.get_logger()

RETRY_S_MIN: Final = 1.0
RETRY_S_MAX: Final = 60.0


class Sender:
    """Sends jobs to MLflow one at a time, and retries until the server has them."""

    def __init__(self, org: OrgId, folder: Folder, settings: Tracking, clock: Clock) -> None:
        assert settings.mlflow is not None
        self._org = org
        self._folder = folder
        self._clock = clock
        self._connect = partial(Server, settings.mlflow, settings.experiment, os.environ)
        self._log = log.bind(org=org, url=settings.mlflow)
        destination = f"{settings.mlflow} {settings.experiment}".encode()
        if workspace := workspace_of(os.environ):
            destination += b"\0" + os.fsencode(workspace)
        self._marker = "mlflow-" + hashlib.sha256(destination).hexdigest()[:16]
        self._runs: dict[Digest, Run] = {}
        self._queue: dict[Digest, JobView] = {}
        self._ready = asyncio.Event()

    def needs(self, id_: Digest) -> bool:
        """Whether the server may lack a part of the job."""
        return not job_file(self._folder, id_, self._marker).exists()

    def send(self, job_view: JobView) -> None:
        """Queue a job whose history is recorded up to this view of it."""
        self._queue[job_view.id] = job_view
        self._ready.set()

    async def run(self) -> None:
        """Send until cancelled."""
        server, self._runs = self._connect(), {}
        try:
            await self._send_queued(server)
        finally:
            server.is_closed = True

    async def _send_queued(self, server: Server) -> None:
        pause_s, logged = RETRY_S_MIN, ""
        while True:
            if not self._queue:
                self._ready.clear()
                await self._ready.wait()
            job_view = self._queue.pop(next(iter(self._queue)))
            # Not `asyncio.to_thread`: a server that hangs must hold up neither training's threads nor the shutdown.
            if error := await run_in_thread(partial(self._update, server, job_view, self._clock.now().wall_ms)):
                if error != logged:
                    self._log.warning("cannot send to MLflow; will retry", job=job_view.id.hex(), reason=error)
                self._queue.setdefault(job_view.id, job_view)
                await asyncio.sleep(pause_s)
                pause_s, logged = min(2 * pause_s, RETRY_S_MAX), error
            elif not self._queue:
                if logged:
                    self._log.info("MLflow is up to date again")
                pause_s, logged = RETRY_S_MIN, ""

    def _update(self, server: Server, job_view: JobView, now_ms: int) -> str:
        """Return why the update failed, or an empty string."""
        id_ = job_view.id
        run = self._runs.pop(id_, None) or Run(server, self._org, job_file(self._folder, id_, HISTORY))
        try:
            run.update(job_view, now_ms)
            if job_view.active:
                self._runs[id_] = run
            else:
                job_file(self._folder, id_, self._marker).touch(PRIVATE)
        except (MlflowError, OSError) as error:
            return str(error)
        except (LookupError, TypeError, AttributeError, ValueError) as error:
            return f"the server's reply is not what MLflow's API specifies ({error!r}): check `mlflow` in [tracking]"
        return ""
