"""Prints a job's protections, and asks for confirmation before an approval."""

import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import typer

from node.api import Member
from node.app.jobs.protections import TOPICS
from node.app.jobs.terms import describe_terms
from node.authoring.files.about_table import about_rows
from node.cli.basics import CommandError, print_note, print_table, print_text
from node.cli.boosting import constraint_rows
from node.cli.common import interruptible
from node.common.budgets import NOT_CHARGED
from node.learning.spec.job import JobSpec
from node.learning.spec.statistics import waived_protections
from node.ml.ports import LearnerError

NO_BUDGET = "This data has no budget to charge. If it is a copy of a data set that has one, the approval will fail."


def print_protections(protections: Mapping[str, str]) -> None:
    """Print the `protections` of a job."""
    print_table("protections", ["", ""], [(TOPICS[topic], text) for topic, text in protections.items()])


def print_averaging(job: Mapping[str, Any]) -> None:
    """Print a job's server optimizer, if it has one, and its weights."""
    for topic, text in describe_terms(job):
        if topic in ("Server optimizer", "Weights"):
            print_text(f"{topic}: {text}.")


def print_waived_protections(recipe: Any) -> list[str]:
    """Print and return the small-group protections that a job lacks. An invalid recipe cannot be approved anyway."""
    with suppress(LearnerError):
        for line in (lines := waived_protections(JobSpec.from_json(recipe).recipe)):
            print_note(line)
        return lines
    return []


async def review_approval(member: Member, job: str, data_set: str, *, ask: bool) -> tuple[list[str], str]:
    """Show what approving a job with this data set ("" for a file) means. With `ask`, confirm it on a terminal.

    Returns what it has shown that the approval's notes may repeat, and the privacy unit if it was confirmed.
    Raises `CommandError` if the job has ended or the user declines, and `DaemonRefused` if the data set's budget does
    not allow the job.
    """
    details = await member.jobs.get(job)
    if details["state"] not in ("proposed", "preparing", "training"):
        raise CommandError(f"job {details['id'][:16]} cannot be approved, because it has ended ({details['state']})")
    # A running job is approved again only after a restore, and has been charged.
    charge = await member.privacy.charge_summary(details["id"], data_set) if details["state"] == "proposed" else ""
    # Only the approval itself compares the data with budgeted data sets.
    budget = NO_BUDGET if charge.startswith(NOT_CHARGED) else charge
    if about := about_rows(details.get("about", {})):
        print_table(details["name"], ["", ""], about)
    print_protections({**details["protections"], **({"budget": budget} if budget else {})})
    print_averaging(details)
    shown = [charge, *print_waived_protections(details["recipe"]), *details["notes"]]
    if constraints := constraint_rows(JobSpec.from_json(details["recipe"])):
        print_table("model", ["", ""], constraints)
    for note in details["notes"]:
        print_note(note)
    # Without a terminal, running the command is the consent, as scripts expect.
    if not (ask and _is_interactive()):
        return shown, ""
    question, unit = f"Approve job {details['id'][:16]} and train on your data?", details["privacy_unit"] or ""
    if unit:
        question = f"This confirms that {unit!r} identifies a person, and publishes its number of values. {question}"
    with interruptible():
        if not typer.confirm(question):
            raise CommandError("cancelled; the job was not approved")
    return shown, unit


def _is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()
