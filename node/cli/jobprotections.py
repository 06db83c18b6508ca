"""Prints a job's protections, and asks for confirmation before an approval."""

import sys
from collections.abc import Mapping

import typer

from node.api import Member
from node.app.jobs.protections import TOPICS
from node.cli.common import CommandError, interruptible, print_table


def print_protections(protections: Mapping[str, str]) -> None:
    """Print the `protections` of a job."""
    print_table("protections", ["", ""], [(TOPICS[topic], text) for topic, text in protections.items()])


async def review_approval(member: Member, job: str, data_set: str, *, ask: bool) -> None:
    """Show what approving a job with this data set ("" for a file) means. With `ask`, confirm it on a terminal.

    Raises `CommandError` if the user declines, and `DaemonRefused` if the data set's budget does not allow the job.
    """
    details = await member.jobs.get(job)
    if details["state"] != "proposed":
        # The approval itself will fail with the reason.
        return
    charge = await member.privacy.charge_summary(details["id"], data_set)
    print_protections({**details["protections"], **({"budget": charge} if charge else {})})
    # Without a terminal, running the command is the consent, as scripts expect.
    if ask and _is_interactive():
        with interruptible():
            if not typer.confirm(f"Approve job {details['id'][:16]} and train on your data?"):
                raise CommandError("cancelled; the job was not approved")


def _is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stdout.isatty()
