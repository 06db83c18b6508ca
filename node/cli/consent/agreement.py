"""`lepton agreement`: draft, sign and withdraw data use agreements."""

from pathlib import Path
from typing import Annotated

import typer

from node.api.agreements import agreement_rows
from node.cli.basics import CommandError, Json, WithDerived, Yes, console, print_json, print_table
from node.cli.common import Comment, call_member, publish
from node.cli.daemon import print_truncation_hint
from node.ledger.contracts.agreements import CONDITIONS_CHARACTERS_MAX

commands = typer.Typer(
    no_args_is_help=True,
    help="Draft and sign data use agreements.\n\nAn agreement names data sets, purposes, operations and an "
    "expiry date. It takes effect once all parties have signed, and is recorded permanently on the "
    "ledger, where all members can read it.",
)

AgreementId = Annotated[str, typer.Argument(help="The agreement id, or a prefix of it.")]


@commands.command()
def draft(
    context: typer.Context,
    title: Annotated[str, typer.Option(help="A short title.")],
    party: Annotated[
        list[str], typer.Option(help="Another party to the agreement. May be repeated. You are always a party.")
    ],
    data: Annotated[list[str], typer.Option(help="A data set: OWNER/NAME, or NAME for your own. May be repeated.")],
    purpose: Annotated[list[str], typer.Option(help="What the data may be used for. May be repeated.")],
    operation: Annotated[
        list[str],
        typer.Option(
            help="An operation to allow: train, evaluate, statistics, download, or compute (run a task). "
            "May be repeated."
        ),
    ],
    until: Annotated[
        str, typer.Option(help="The expiry date or time in UTC, such as 2027-01-31 or 2027-01-31T12:00:00.")
    ],
    conditions: Annotated[
        str, typer.Option(help="Additional conditions as free text. Lepton does not enforce them.")
    ] = "",
    conditions_file: Annotated[
        Path | None, typer.Option(help="Read the additional conditions from this text file.")
    ] = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Draft an agreement and sign it.

    It takes effect once all other parties have signed.

    Example: lepton agreement draft --title "Heart study" --party budapest --data patients --purpose
    "heart research" --operation train --until 2027-01-31
    """
    text = conditions if conditions_file is None else _read_conditions(conditions_file)
    outcome = publish(
        context.obj,
        lambda member: member.agreements.draft(
            title, parties=party, data=data, purposes=purpose, operations=operation, until=until, conditions=text
        ),
        yes=yes,
        json=json,
        done=lambda outcome: f"Drafted and signed agreement {outcome.id[:16]}.",
    )
    if outcome.accepted and not json:
        drafted = call_member(context.obj, lambda member: member.agreements.get(outcome.id))
        console.print(
            f"Waiting for: {', '.join(drafted['missing'])}. To sign, run: lepton agreement sign {outcome.id[:16]}",
            soft_wrap=True,
        )


@commands.command()
def sign(
    context: typer.Context, agreement: AgreementId, comment: Comment = "", yes: Yes = False, json: Json = False
) -> None:
    """Sign an agreement to which you are a party.

    The terms are shown before you confirm.

    Example: lepton agreement sign 3f9a
    """
    publish(
        context.obj,
        lambda member: member.agreements.sign(agreement, comment=comment),
        yes=yes,
        json=json,
        done=f"Signed agreement {agreement[:16]}.",
    )
    if not json:
        console.print(
            f"The agreement is {call_member(context.obj, lambda member: member.agreements.get(agreement))['state']}"
        )


@commands.command()
def withdraw(
    context: typer.Context,
    agreement: AgreementId,
    why: Annotated[
        str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")
    ] = "",
    with_derived: WithDerived = False,
    json: Json = False,
) -> None:
    """End an agreement immediately for all parties.

    Any party can do this, even before signing. Data is no longer served or used for training under the agreement. Data
    that was already received cannot be recalled.

    Example: lepton agreement withdraw 3f9a --why "the study is over"
    """
    done = (
        f"Ended agreement {agreement[:16]}. Members no longer serve data under it. "
        "Data that was already received cannot be recalled."
    )
    publish(
        context.obj,
        lambda member: member.agreements.withdraw(agreement, why, with_derived=with_derived),
        json=json,
        done=done,
    )


@commands.command()
def show(context: typer.Context, agreement: AgreementId, json: Json = False) -> None:
    """Show an agreement's terms, signatures and state.

    Example: lepton agreement show 3f9a
    """
    details = call_member(context.obj, lambda member: member.agreements.get(agreement))
    if json:
        print_json(details)
    else:
        print_table(f"agreement {details['id']}", ["", ""], agreement_rows(details))


@commands.command(name="list")
def list_agreements(context: typer.Context, json: Json = False) -> None:
    """List the network's agreements, newest first.

    Example: lepton agreement list
    """
    agreements = call_member(context.obj, lambda member: member.agreements.list())
    if json:
        print_json(agreements)
        return
    rows = [
        (
            entry["id"][:16],
            entry["title"],
            entry["state"],
            " ".join(entry["parties"]),
            " ".join(entry["data"]),
            entry["expires"],
        )
        for entry in agreements
    ]
    print_table("agreements", ["id", "title", "state", "parties", "data", "expires"], rows)
    print_truncation_hint(agreements, "lepton agreement show ID")


def _read_conditions(file: Path) -> str:
    try:
        return file.read_text()
    except UnicodeDecodeError as error:
        raise CommandError(
            f"{file} is not UTF-8 text: save the conditions as UTF-8, at most {CONDITIONS_CHARACTERS_MAX} characters"
        ) from error
