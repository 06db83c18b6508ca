"""`lepton data join`: make a data set from two."""

from typing import Annotated

import typer

from node.cli.basics import Json, Yes, print_json, print_text
from node.cli.common import call_member
from node.cli.jobs.draft_options import AcceptHeader, ReadAs
from node.common.units import counted


def add_to(commands: typer.Typer) -> None:
    """Register the command."""
    commands.command()(join)


def join(
    context: typer.Context,
    left: Annotated[str, typer.Argument(help="A data set in your vault: NAME, or OWNER/NAME for a fetched one.")],
    right: Annotated[str, typer.Argument(help="The data set whose columns are added.")],
    on: Annotated[
        str, typer.Option(metavar="COLUMN", help="The column of ids. If its names differ, write LEFT_NAME=RIGHT_NAME.")
    ],
    name: Annotated[str, typer.Option(help="The name of the result. Repeating a join adds a new version.")],
    first: Annotated[
        str | None,
        typer.Option(metavar="COLUMN", help="Keep only each id's row with the earliest date in this column."),
    ] = None,
    last: Annotated[str | None, typer.Option(metavar="COLUMN", help="Likewise, with the latest date.")] = None,
    label: Annotated[str | None, typer.Option(help="A short description. Default: that of the first data set.")] = None,
    purpose: Annotated[
        str | None, typer.Option(help="What it may be used for. Default: as the first data set.")
    ] = None,
    read_as: ReadAs = None,
    accept_header: AcceptHeader = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Make a data set from the rows of two that have the same id, such as persons and their visits.

    Rows without a match are counted and left out. Ids may repeat in only one of the two. The result inherits your
    opt-outs from both, and the limits of a fetched one's grant. See docs/databases.md#join-two-data-sets.

    Example: lepton data join persons visits --on id --name cohort --last visit_date
    """
    result = call_member(
        context.obj,
        lambda member: member.data.join(
            left,
            right,
            on=on,
            name=name,
            first=first,
            last=last,
            label=label,
            purpose=purpose,
            read_as=read_as or (),
            accept_header=accept_header,
        ),
        yes=yes,
        json=json,
    )
    if json:
        transaction = None if result.outcome is None else result.outcome.transaction.hex()
        facts = {"version": result.version, "rows": result.rows, "unmatched": result.unmatched}
        print_json({**facts, "transaction": transaction})
        return
    registered = "" if result.outcome is None else " and registered it on the ledger"
    print_text(f"Added version {result.version} of {name} ({counted(result.rows, 'row')}) to your vault{registered}.")
