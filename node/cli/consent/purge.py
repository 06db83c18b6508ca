"""`lepton purge`: delete what this member holds of an ended job, study or task."""

from typing import Annotated

import typer

from node.api.oversight.purging import amount, listing, scope_notes, summary, title
from node.cli.basics import Json, print_json, print_text
from node.cli.common import call_member


def add_to(lepton: typer.Typer) -> None:
    """Register `purge`."""
    lepton.command()(purge)


def purge(
    context: typer.Context,
    subject: Annotated[str, typer.Argument(metavar="ID", help="The id of a job, study or task, or a unique prefix.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list what would be deleted.")] = False,
    no_wait: Annotated[
        bool, typer.Option("--no-wait", help="Fail instead of waiting for running work that needs the model.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Delete without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Delete everything that you hold of an ended job, study or task.

    That is all rounds' models, results, metrics, outputs, logs and shared files. A study includes its earlier versions.
    A task includes its inputs and its retries.
    The command lists the files first, and waits for running work that needs the model. **You cannot undo it**: your
    daemon never fetches them again.

    Your data, permits, privacy spending, opt-outs and audit trail remain. So do the ledger's records, backups, exports,
    and the other members' copies. See docs/stopping.md#delete-a-job-or-study.

    Example: lepton purge 3f9a
    """
    report = call_member(
        context.obj, lambda member: member.purge(subject, dry_run=dry_run, wait=not no_wait), yes=yes, json=json
    )
    if json:
        print_json(report)
        return
    if dry_run or yes:
        # Otherwise the prompt has listed them.
        for line in (*listing(report), *scope_notes(report)):
            print_text(line)
    if not dry_run:
        print_text(summary(report))
        return
    print_text(f"Purging {title(report)} would delete {amount(report)}.")
    for work in report["waits_for"]:
        print_text(f"It would wait for {work}.")
