"""Findings about the cluster that runs this member's task items."""

from collections.abc import Iterator

from node.app.admin.doctor.finding import Finding, Severity
from node.app.admin.doctor.snapshot import Snapshot
from node.app.text.units import counted, format_mb


def compute(snapshot: Snapshot) -> Iterator[Finding]:
    """Whether the Dask cluster can be used, and for which items."""
    daemon = snapshot.daemon
    if daemon is None:
        return
    if daemon.compute_error is not None:
        advice = "tasks resume once the cluster is back; after changing node.toml, restart the daemon"
        yield Finding("compute", Severity.PROBLEM, f"cannot run task items: {daemon.compute_error}", advice)
    elif snapshot.managed_cluster is not None:
        message = f"the Dask cluster ({snapshot.managed_cluster}) starts on demand; doctor does not start it"
        yield Finding("compute", Severity.OK, message)
    if daemon.cluster is None:
        return
    limit = daemon.cluster["item_max"]
    size = f"{counted(limit['cpu'], 'core')} and {format_mb(limit['memory_mb'])} of memory"
    message = f"the Dask cluster has {counted(daemon.cluster['workers'], 'worker')}; an item can use up to {size}"
    yield Finding("compute", Severity.OK, message)
    for task, reason in daemon.unfit_tasks.items():
        advice = "lower the task's `needs`, or start all workers with more --nthreads and --memory-limit"
        yield Finding("compute", Severity.WARNING, f"this member cannot run task {task[:12]}: {reason}", advice)
