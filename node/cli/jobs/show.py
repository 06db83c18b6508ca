"""`lepton job show` and `lepton job compare`."""

import typer

from node.api import Member
from node.api.shapes import Job
from node.cli.basics import Json, print_json, print_table
from node.cli.common import call_member
from node.cli.jobs.boosting import print_losses
from node.cli.jobs.group import JobId
from node.cli.jobs.metrics import comparison_rows, print_metrics
from node.cli.jobs.scores import print_scores
from node.cli.jobs.status import local_error
from node.cli.jobs.terms import print_job


def show(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Show a job's terms, protections, participants, recipe and metrics.

    The recipe defines the columns, the model and the training settings.

    Example: lepton job show 3f9a --json
    """
    details = call_member(context.obj, lambda member: member.jobs.get(job))
    if json:
        print_json(details)
        return
    status = call_member(context.obj, lambda member: member.status()) if details.get("failing") else None
    print_job(details, "" if status is None else local_error(details, status))
    if "evaluation" in details:
        print_scores(details)
    elif boosting := details.get("boosting"):
        print_losses(details, boosting)
    else:
        print_metrics(details)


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
