"""`lepton job show` and `lepton job compare`."""

import typer

from node.api import Member
from node.api.shapes import Job
from node.cli.basics import Json, print_json, print_table, print_text
from node.cli.common import call_member
from node.cli.jobs.boosting import print_losses
from node.cli.jobs.changes import print_changes, visible_changes
from node.cli.jobs.group import JobId
from node.cli.jobs.metrics import comparison_rows, print_metrics
from node.cli.jobs.scores import print_scores
from node.cli.jobs.status import local_error
from node.cli.jobs.summary import awaits_approval, summary_lines
from node.cli.jobs.terms import print_job
from node.cli.verbose import is_verbose


def show(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Show a job's state, its best score, who is missing, its protections and the next command.

    With --verbose, and while the job waits for your approval, it also shows all terms, the participants, the metrics
    and the recipe, which defines the columns, the model and the training settings. For a continued job, it ends with
    what has changed since you last approved.

    Example: lepton job show 3f9a --verbose
    """
    details = call_member(context.obj, lambda member: member.jobs.get(job))
    if json:
        print_json(details)
        return
    status = call_member(context.obj, lambda member: member.status())
    print_text("\n".join(summary_lines(details, status, is_remote=bool(context.obj.remote))))
    is_complete = is_verbose() or awaits_approval(details, status)
    if is_complete:
        print_job(details, status["org"], local_error(details, status) if details.get("failing") else "")
    if "evaluation" in details:
        print_scores(details)
    elif is_complete:
        _print_metrics(details)
    if awaits_approval(details, status):
        _print_changes(context, details)
    if not is_complete:
        print_text("For all terms, participants and metrics, add --verbose.")


def _print_changes(context: typer.Context, job: Job) -> None:
    changes = visible_changes(context.obj, job["id"])
    print_changes(changes)
    for finding in () if changes is None else changes["warnings"]:
        print_text(finding)


def _print_metrics(job: Job) -> None:
    if boosting := job.get("boosting"):
        print_losses(job, boosting)
    else:
        print_metrics(job)


def compare(context: typer.Context, first: JobId, second: JobId, json: Json = False) -> None:
    """Compare the progress and held-out metrics of two jobs.

    Example: lepton job compare 3f9a 77c2
    """

    async def get_both(member: Member) -> list[Job]:
        return [await member.jobs.get(job) for job in (first, second)]

    jobs = call_member(context.obj, get_both)
    if json:
        print_json(jobs)
        return
    print_table("", ["", *(job["name"] for job in jobs)], comparison_rows(jobs))
