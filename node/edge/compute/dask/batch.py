"""Clusters whose workers are batch jobs, as dask-jobqueue submits them to Slurm and similar systems."""

import asyncio
import shlex
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import dask
from pydantic import BaseModel

from node.edge.compute.dask import localcluster

FOLDER: Final = "~/.cache/lepton/cluster"
"""The default place of the workers' TLS keys and logs. Compute nodes usually share the home directory."""
COMMAND_S: Final = 20.0
_DEFAULTS: Final = {"n_workers": 1, "processes": 1, "nanny": False}
"""A job trains on one worker, so that worker gets all the cores of its batch job."""
_NO_HTTP: Final = ("--no-dashboard", "--dashboard-address", "127.0.0.1:0", "--preload", localcluster.__name__)
_KEY_FILES: Final = ("_job_ca_file", "_job_cert", "_job_key")
"""The cluster's attributes in which dask-jobqueue keeps the workers' temporary files."""
_UNKNOWN_JOB: Final = b"Invalid job id"
"""Slurm forgets a job some minutes after its end."""


class Submitted(BaseModel):
    """What a cluster leaves behind if its process is killed."""

    cancel_commands: dict[str, str]
    """By job id."""
    key_files: list[str]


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
    try:
        squeue = await _run("squeue", "--noheader", "--format=%i", f"--jobs={','.join(ids)}")
    except OSError:
        return False
    if squeue.returncode:
        return _UNKNOWN_JOB in squeue.stderr
    return not squeue.stdout.strip()


def submitted_by(cluster: Any) -> Submitted:
    """The cluster's jobs and files so far. Safe in another thread."""
    jobs = [job for job in list(cluster.workers.values()) if job.job_id and job.cancel_command]
    return Submitted(
        cancel_commands={str(job.job_id): job.cancel_command for job in jobs},
        key_files=[getattr(cluster, name).name for name in _KEY_FILES if hasattr(cluster, name)],
    )


async def cancel(submitted: Submitted) -> None:
    """Delete the keys of an earlier process's jobs, and cancel them. Raises `OSError` if one may remain."""
    for file in submitted.key_files:
        await asyncio.to_thread(Path(file).unlink, missing_ok=True)
    for job, command in submitted.cancel_commands.items():
        done = await _run(*shlex.split(command), job)
        # The other systems' commands also fail for a job that has ended.
        if command == "scancel" and done.returncode and _UNKNOWN_JOB not in done.stderr:
            raise OSError(done.stderr.decode(errors="replace").strip())


async def _run(*command: str) -> subprocess.CompletedProcess[bytes]:
    """Raises `OSError`."""
    process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    try:
        async with asyncio.timeout(COMMAND_S):
            output, errors = await process.communicate()
    except TimeoutError as error:
        raise OSError(f"{command[0]} did not finish within {COMMAND_S:.0f} s") from error
    finally:
        if process.returncode is None:
            process.kill()
    return subprocess.CompletedProcess(command, await process.wait(), output, errors)
