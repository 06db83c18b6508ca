"""`lepton job list`."""

import typer

from node.app.jobs.progress import reason_of, round_count
from node.cli.basics import Json, print_json, print_table, suggest
from node.cli.daemon import call_daemon, print_truncation_hint, remote_status
from node.cli.jobs.status import job_state


def list_jobs(context: typer.Context, json: Json = False) -> None:
    """List the network's jobs, newest first.

    Example: lepton job list
    """
    if context.obj.remote:
        jobs = remote_status().list_of(context.obj, "jobs")
    else:
        jobs = call_daemon(context.obj, lambda client: client.jobs())
    if json:
        print_json(jobs)
        return
    rows = [(job["id"][:16], job["name"], job_state(job), round_count(job), reason_of(job)) for job in jobs]
    print_table("jobs", ["id", "name", "state", "round", "reason"], rows)
    print_truncation_hint(jobs, f"{suggest('job show')} ID")
