"""Tells a job whose training fails from one that waits for offline members."""

from node.edge.rpc.shapes import JobSummary


def is_failing(job: JobSummary) -> bool:
    """Whether a running job cannot continue even with all members online, because too many of them fail to train."""
    is_running = job["state"] in ("preparing", "training")
    return is_running and bool(job.get("failing")) and len(_unaffected(job)) < job["minimum"]


def fails_everywhere(job: JobSummary) -> bool:
    """Whether the last attempt to train failed at every participant."""
    return bool(job.get("failing")) and not _unaffected(job)


def _unaffected(job: JobSummary) -> list[str]:
    return [org for org in job["participants"] if org not in job["failing"] and org not in job["left_out"]]
