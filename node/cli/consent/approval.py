"""`lepton approval`: the second approval under `[approvals] people = 2`."""

from typing import Annotated

import typer

from node.api.approvals import described
from node.cli.basics import Accept, Json, Yes, print_json, print_table, print_text, suggest
from node.cli.common import Comment, call_member, report
from node.cli.consent.review import Details, ReviewPrompt
from node.cli.ordering import result_first

commands = typer.Typer(no_args_is_help=True, help="Confirm or discard what waits for a second approver.")

ApprovalId = Annotated[
    str, typer.Argument(help="The id of the first approval, or of its job, study or query, or a prefix of it.")
]


@commands.command("list")
def list_approvals(context: typer.Context, json: Json = False) -> None:
    """List the decisions that wait for a second approver, with the first one's data, options and comment.

    Example: lepton approval list
    """
    waiting = call_member(context.obj, lambda member: member.approvals.list())
    if json:
        print_json(waiting)
        return
    for entry in waiting:
        print_table(entry["what"], ["", ""], [("id", entry["id"][:16]), *described(entry)])
    print_text(
        f"To confirm one, run: {suggest('approval confirm')} ID" if waiting else "Nothing waits for a second approver."
    )


@commands.command()
@result_first()
def confirm(
    context: typer.Context,
    approval: ApprovalId,
    comment: Comment = "",
    accept: Accept = None,
    details: Details = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Approve exactly what the first approver did, with the same data and options.

    All commands on the server count as one person, so the other approver uses the dashboard or the API.

    Example: lepton approval confirm 5be1
    """
    prompt = ReviewPrompt(yes=yes, json=json, details=details)
    outcome = call_member(
        context.obj,
        lambda member: member.approvals.confirm(approval, comment=comment, accept=accept or ()),
        json=json,
        confirm=prompt,
    )
    report(outcome if json else prompt.without_shown(outcome), as_json=json, done="Gave the second approval.")


@commands.command()
def discard(context: typer.Context, approval: ApprovalId, json: Json = False) -> None:
    """Drop a first approval. Unlike a refusal, this tells the other members nothing.

    Example: lepton approval discard 5be1
    """
    dropped = call_member(context.obj, lambda member: member.approvals.discard(approval))
    if json:
        print_json(dropped)
    else:
        print_text(f"Discarded the first approval of {dropped['what']}.")
