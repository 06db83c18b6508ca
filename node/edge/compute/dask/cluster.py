"""Starts and shuts down a Dask cluster of the configured class, and enforces its budget.

Running machines are recorded on disk, so that the next start can clean up after a crash.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import dask
from distributed import LocalCluster
from distributed.core import Status
from pydantic import BaseModel

from node.base.atomic_files import atomic_write
from node.base.work import WorkError
from node.edge.compute.dask import batch, clouds
from node.edge.compute.dask.engine import ORPHANS, RECORDS
from node.edge.compute.dask.localcluster import secured
from node.edge.compute.dask.orphans import END_S, ClusterRecord, Orphans, cluster_class
from node.edge.compute.settings import Compute

WATCH_S: Final = 0.5
SAVE_S: Final = 60.0
WORKER_POLL_S: Final = 0.2
QUEUE_CHECKS_S: Final = (2.0, 60.0)
"""The first and the longest interval between two questions to a batch system, whose controller many users share."""
HOUR_S: Final = 3600.0
_NO_TLS: Final = (
    "it would run without TLS, so anyone who reaches its scheduler could read your rows and run code. Configure TLS, "
    "or set `allow_plaintext = true` if only your own machines can reach it"
)


class Records(BaseModel):
    """The persistent record of spending and of the running cluster."""

    spent: dict[str, float] = {}
    """By month, such as `2026-01`."""
    left: ClusterRecord | None = None


class ManagedCluster:
    """A cluster that runs only while there is work."""

    def __init__(self, settings: Compute, folder: Path) -> None:
        """`folder` is the member's folder."""
        self._settings = settings
        self._file = file = folder / RECORDS
        self._orphans = Orphans(folder / ORPHANS)
        self._records = Records.model_validate_json(file.read_bytes()) if file.exists() else Records()
        self._cluster: Any = None
        self._watching = threading.Event()
        self._deadline_s = 0.0
        """The end of `start_s`, on the monotonic clock."""
        self._has_had_workers = False
        self._log_folder: str | None = None
        """Where batch jobs write their logs. None for other kinds of cluster."""

    @property
    def over_budget(self) -> str | None:
        """An error message if this month's budget is spent, otherwise None."""
        spent, budget = self._records.spent.get(_month(), 0.0), self._settings.budget
        if budget is None or spent < budget:
            return None
        return f"The cluster has cost {spent:.2f} this month, and `budget` in [compute] of node.toml is {budget:.2f}."

    @property
    def is_batch(self) -> bool:
        """Whether the running cluster's workers are batch jobs."""
        return self._cluster is not None and self._log_folder is not None

    @property
    def queued_jobs(self) -> list[str]:
        """The ids of the batch jobs, until the first of them runs."""
        return batch.job_ids(self._cluster) if self.is_batch and not self._has_had_workers else []

    @property
    def has_expired(self) -> bool:
        """Whether all batch jobs have run and ended, as at their wall-time limit. Nothing replaces them."""
        return self.is_batch and self._has_had_workers and not self._cluster.scheduler.workers

    async def start(self) -> Any:
        """Start the cluster and return it once its scheduler is running. Raises `WorkError`."""
        await self.end()
        if (reason := self.over_budget) is not None:
            raise WorkError(reason)
        name = self._settings.cluster or ""
        # If this process is killed, the orphaned scheduler exits by itself.
        dask.config.set({"distributed.scheduler.idle-timeout": f"{2 * self._settings.idle_s} s"})
        self._deadline_s = time.monotonic() + self._settings.start_s
        self._has_had_workers = False
        self._log_folder = None
        self._records.left = ClusterRecord(cluster=name, arguments=self._settings.arguments)
        try:
            kind, arguments = cluster_class(name), self._settings.arguments
            if isinstance(kind, type) and issubclass(kind, LocalCluster):
                arguments, config = secured(arguments)
                dask.config.set(config)
            elif batch.is_batch_class(kind):
                arguments, config = batch.with_defaults(kind, arguments)
                # The scheduler runs in this process, and must outlast the queue.
                dask.config.set({**config, "distributed.scheduler.idle-timeout": None})
                self._log_folder = arguments["log_directory"]
            self._cluster = kind(**arguments, asynchronous=True)
            if clouds.lacks_tls(self._cluster) and not self._settings.allow_plaintext:
                raise WorkError(_NO_TLS)
            self._watching.clear()
            threading.Thread(target=self._watch, daemon=True).start()
            async with asyncio.timeout(self._settings.start_s):
                await self._cluster
                if self.is_batch:
                    await batch.require_submitted(self._cluster)
        except Exception as error:
            # Each provider raises errors of its own: wrong credentials, exhausted quotas and many more.
            await self.end()
            reason = (
                f"it did not start within {self._settings.start_s} s"
                if isinstance(error, TimeoutError)
                else _cause(error)
            )
            raise WorkError(f"{name} could not be started: {reason}. See [compute] in node.toml.") from error
        self._update_record()
        self._save()
        return self._cluster

    async def wait_for_worker(self, has_worker: Callable[[], Awaitable[bool]]) -> None:
        """Wait for the rest of `start_s`. Raises `WorkError`, after which the caller must end the cluster."""
        interval_s, interval_s_max = QUEUE_CHECKS_S
        check_at_s = time.monotonic() + interval_s
        while not await has_worker():
            if (reason := self.over_budget) is not None:
                raise WorkError(reason)
            if time.monotonic() > self._deadline_s:
                raise WorkError(self._timeout_message())
            if self.is_batch and time.monotonic() > check_at_s:
                if await batch.have_all_ended(self._cluster):
                    raise WorkError(
                        f"Batch job {', '.join(self.queued_jobs)} ended before its Dask worker connected. Unless it "
                        f"was cancelled, its log in {self._log_folder} says why. Compute nodes must see that folder."
                    )
                interval_s = min(2 * interval_s, interval_s_max)
                check_at_s = time.monotonic() + interval_s
            await asyncio.sleep(WORKER_POLL_S)
        self._has_had_workers = True

    def _timeout_message(self) -> str:
        limit = f"within {self._settings.start_s} s"
        if not self.is_batch:
            return f"No worker of {self._settings.cluster} started {limit}. See `start_s` in [compute] of node.toml."
        return (
            f"Batch job {', '.join(self.queued_jobs)} was cancelled, because its Dask worker did not connect {limit}. "
            f"If it was still queued, raise `start_s` in [compute] of node.toml. Otherwise see its log in "
            f"{self._log_folder}."
        )

    async def end(self) -> None:
        """Shut down the cluster, even one started by an earlier process. Raises `WorkError` if machines may remain."""
        self._watching.set()
        # A start can fail before the thread has recorded a machine.
        self._update_record()
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            if cluster.status in (Status.starting, Status.closing):
                # Dask closes only clusters that have started or failed. It stays `closing` if its own cleanup failed.
                cluster.status = Status.failed
            with suppress(Exception):
                async with asyncio.timeout(END_S):
                    await cluster.close()
                self._records.left = None
            # If closing failed, the record takes over, so Dask need not try again at exit.
            cluster.status = Status.closed
            if self._log_folder is not None:
                # The scheduler ran in this process. Dask asserts a final status that batch jobs never report.
                self._records.left = None
        if self._records.left is not None:
            await self._orphans.adopt(self._records.left, has_crashed=cluster is None)
            self._records.left = None
        self._save()
        await self._orphans.stop()

    def _watch(self) -> None:
        """Record machines and costs. Runs in a thread, because some classes block the event loop during startup."""
        saved_s = checked_s = time.monotonic()
        while not self._watching.wait(WATCH_S):
            now_s, before = time.monotonic(), self._records.left
            try:
                machines = max(1, len(clouds.machines_of(self._cluster)))
                self._update_record()
            except RuntimeError:
                continue  # The event loop has added a machine meanwhile.
            cost = self._settings.price * machines * (now_s - checked_s) / HOUR_S
            self._records.spent[_month()] = self._records.spent.get(_month(), 0.0) + cost
            checked_s = now_s
            if self._records.left != before or now_s > saved_s + SAVE_S:
                saved_s = now_s
                self._save()

    def _update_record(self) -> None:
        cluster, left = self._cluster, self._records.left
        if cluster is None or left is None:
            return
        security = getattr(cluster, "security", None)
        tls_files = {
            name: getattr(security, name, None) for name in ("tls_ca_file", "tls_client_cert", "tls_client_key")
        }
        self._records.left = left.model_copy(
            update={
                "name": cluster.name,
                "address": getattr(cluster.scheduler_comm, "address", None) or "",
                "tls": {name: value for name, value in tls_files.items() if value},
                "machines": [clouds.attributes_of(machine) for machine in clouds.machines_of(cluster)],
                "batch_jobs": batch.submitted_by(cluster) if self._log_folder is not None else None,
            }
        )

    def _save(self) -> None:
        with atomic_write(self._file) as file:
            file.write(self._records.model_dump_json().encode())


def _cause(error: BaseException) -> str:
    """The original error, in case the provider's cleanup then failed too."""
    while error.__context__ is not None and (isinstance(error, AttributeError | TypeError) or clouds.is_gone(error)):
        error = error.__context__
    return str(error)


def _month() -> str:
    return time.strftime("%Y-%m", time.gmtime())
