"""Clusters whose workers are batch jobs, as dask-jobqueue submits them to Slurm and similar systems."""

import asyncio
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import dask

from node.edge.compute.dask import localcluster

FOLDER: Final = "~/.cache/lepton/cluster"
"""The default place of the workers' TLS keys and logs. Compute nodes usually share the home directory."""
SQUEUE_S: Final = 20.0
_DEFAULTS: Final = {"n_workers": 1, "processes": 1, "nanny": False}
"""A job trains on one worker, so that worker gets all the cores of its batch job."""
_NO_HTTP: Final = ("--no-dashboard", "--dashboard-address", "127.0.0.1:0", "--preload", localcluster.__name__)


def is_batch_class(kind: Any) -> bool:
    """Whether this is one of dask-jobqueue's clusters, or derives from one."""
    library = sys.modules.get("dask_jobqueue")
    return library is not None and isinstance(kind, type) and issubclass(kind, library.JobQueueCluster)


def with_defaults(kind: Any, arguments: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """The cluster's arguments and Dask's configuration: mutual TLS and no HTTP, unless the operator asks otherwise.

    A compute node's other users could otherwise run code as the daemon's user. Raises `OSError`.
    """
    section = arguments.get("config_name") or getattr(getattr(kind, "job_cls", None), "config_name", None)

    def chosen(name: str) -> Any:
        return arguments.get(name) or dask.config.get(f"jobqueue.{section}.{name}", None)

    options = {**_DEFAULTS, **arguments}
    scheduler = dict(chosen("scheduler_options") or {})
    protocol = options.get("protocol") or scheduler.get("protocol") or "tls"
    if options.setdefault("security", str(protocol).startswith("tls")) is False:
        # dask-jobqueue would take False for a set of certificates.
        del options["security"]
    for name in ("shared_temp_directory", "log_directory"):
        if not chosen(name):
            folder = Path(FOLDER).expanduser()
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            options[name] = str(folder)
    options["log_directory"] = chosen("log_directory") or options["log_directory"]
    if not chosen("python"):
        # The batch system waits only for the job's first process, so the worker must be that one to clean up.
        options["python"] = f"exec {shlex.quote(sys.executable)}"
    options["worker_extra_args"] = [*_NO_HTTP, *(chosen("worker_extra_args") or ())]
    config: dict[str, Any] = {}
    if not scheduler.get("dashboard_address"):
        scheduler |= {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
        config = {"distributed.scheduler.http.routes": [], "distributed.scheduler.preload": [localcluster.__name__]}
    return options | {"scheduler_options": scheduler}, config


async def require_submitted(cluster: Any) -> None:
    """Raise the batch system's error for a job that it has rejected. Starting the cluster hides that."""
    try:
        for job in cluster.workers.values():
            await job
    except RuntimeError as error:
        raise RuntimeError(" ".join(str(error).rpartition("stderr:")[2].split())) from error


def job_ids(cluster: Any) -> list[str]:
    """The batch system's ids of the cluster's jobs."""
    return sorted(str(job.job_id) for job in cluster.workers.values() if job.job_id)


async def have_all_ended(cluster: Any) -> bool:
    """Whether Slurm confirms that none of the cluster's jobs is queued or running. False for other systems."""
    ids = job_ids(cluster)
    if not ids or cluster.job_cls.submit_command != "sbatch":
        return False
    pipe = asyncio.subprocess.PIPE
    options = ("--noheader", "--format=%i", f"--jobs={','.join(ids)}")
    try:
        squeue = await asyncio.create_subprocess_exec("squeue", *options, stdout=pipe, stderr=pipe)
    except OSError:
        return False
    try:
        async with asyncio.timeout(SQUEUE_S):
            listed, errors = await squeue.communicate()
    except TimeoutError:
        return False
    finally:
        if squeue.returncode is None:
            squeue.kill()
    if squeue.returncode:
        # Slurm forgets a job some minutes after its end.
        return b"Invalid job id" in errors
    return not listed.strip()
