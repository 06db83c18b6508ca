"""`lepton agreement`: draft, sign and withdraw data use agreements."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from node.api.agreements import agreement_rows
from node.api.cited_documents import file_sha256, new_salt, require_cited, salted_digest
from node.cli.basics import (
    Accept,
    CommandError,
    Json,
    WithDerived,
    Yes,
    console,
    is_interactive,
    print_json,
    print_note,
    print_table,
    suggest,
)
from node.cli.common import Comment, call_member, publish
from node.cli.daemon import print_truncation_hint
from node.cli.ordering import result_first
from node.ledger.contracts.agreements import CONDITIONS_CHARACTERS_MAX

commands = typer.Typer(
    no_args_is_help=True,
    help="Draft and sign data use agreements.\n\nAn agreement names data sets, purposes, operations and an "
    "expiry date. It takes effect once all parties have signed, and is recorded permanently on the "
    "ledger, where all members can read it.",
)

AgreementId = Annotated[str, typer.Argument(help="The agreement id, or a prefix of it.")]
Document = Annotated[Path | None, typer.Option(help="Check that the agreement cites exactly this file.")]
Salt = Annotated[
    str, typer.Option(help="The document's salt. By default, it is in the file DOCUMENT.salt, which drafting creates.")
]


@commands.command()
@result_first()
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
        str,
        typer.Option(help="The last day, or the time of expiry, in UTC, such as 2027-01-31 or 2027-01-31T12:00:00."),
    ],
    conditions: Annotated[
        str, typer.Option(help="Additional conditions as free text. Lepton does not enforce them.")
    ] = "",
    conditions_file: Annotated[
        Path | None, typer.Option(help="Read the additional conditions from this text file.")
    ] = None,
    version: Annotated[
        list[str] | None,
        typer.Option(
            help="Cover only this version: NUMBER, or NAME@NUMBER if there are several data sets. May be repeated. "
            "By default, each grant under it decides, as without an agreement."
        ),
    ] = None,
    recipient: Annotated[
        list[str] | None,
        typer.Option(help="Give access only to this party. May be repeated. By default, every party can request it."),
    ] = None,
    beneficiary: Annotated[
        list[str] | None,
        typer.Option(help="A member besides the parties whose work the rows may serve. May be repeated."),
    ] = None,
    document: Annotated[
        Path | None,
        typer.Option(help="Cite this file, such as a contract with prices. Only its salted digest is published."),
    ] = None,
    salt: Salt = "",
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Draft an agreement and sign it.

    It takes effect once all other parties have signed. Its rows serve only jobs, studies and tasks among the parties
    and the beneficiaries. From now on, the other parties get your data sets in it only under an agreement in force.

    Example: lepton agreement draft --title "Heart study" --party budapest --data patients --purpose
    "heart research" --operation train --until 2027-01-31
    """
    text = conditions if conditions_file is None else _read_conditions(conditions_file)
    sha256, salt = _read_document(document, salt, creates_salt=True)
    versions = version or []
    may_ask = not (versions or yes or json) and is_interactive()
    if may_ask:
        versions = _ask_versions(data)
    outcome = publish(
        context.obj,
        lambda member: member.agreements.draft(
            title,
            parties=party,
            data=data,
            purposes=purpose,
            operations=operation,
            until=until,
            conditions=text,
            versions=versions,
            recipients=recipient or (),
            beneficiaries=beneficiary or (),
            document_sha256=sha256,
            salt=salt,
            accept=accept or (),
        ),
        yes=yes,
        json=json,
        done=lambda outcome: f"Drafted and signed agreement {outcome.id[:16]}.",
        gives_id=True,
    )
    if outcome.accepted and not json:
        drafted = call_member(context.obj, lambda member: member.agreements.get(outcome.id))
        command = f"{suggest('agreement sign elsewhere')} {outcome.id[:16]}"
        if document is not None:
            command += f" --document FILE --salt {salt}"
        console.print(f"Waiting for: {', '.join(drafted['missing'])}. To sign, run: {command}", soft_wrap=True)


@commands.command()
@result_first()
def sign(
    context: typer.Context,
    agreement: AgreementId,
    document: Document = None,
    salt: Salt = "",
    grant: Annotated[
        bool,
        typer.Option(
            "--grant",
            help="Also grant your data sets to the agreement's recipients, so that they need no request. That covers "
            "only the columns that the prompt lists. It also works after you have signed.",
        ),
    ] = False,
    comment: Comment = "",
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Sign an agreement to which you are a party.

    The terms are shown before you confirm. If they cite a document, you need that file and its salt from the drafter.
    From now on, the other parties get your data sets in it only under an agreement in force.

    Example: lepton agreement sign 3f9a
    """
    sha256, salt = _read_document(document, salt)
    publish(
        context.obj,
        lambda member: member.agreements.sign(
            agreement, grant=grant, comment=comment, document_sha256=sha256, salt=salt, accept=accept or ()
        ),
        yes=yes,
        json=json,
        done=f"Signed agreement {agreement[:16]}" + (", and granted what it lists." if grant else "."),
    )
    if json:
        return
    signed = call_member(context.obj, lambda member: member.agreements.get(agreement))
    if signed["missing"]:
        console.print(f"The agreement is not in force yet. Waiting for: {', '.join(signed['missing'])}.")
    else:
        console.print(f"The agreement is {signed['state']}.")


@commands.command()
@result_first()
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
    that was already received cannot be recalled. The output names the access that remains outside the agreement.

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
def show(
    context: typer.Context, agreement: AgreementId, document: Document = None, salt: Salt = "", json: Json = False
) -> None:
    """Show an agreement's terms, signatures and state.

    Example: lepton agreement show 3f9a
    """
    details = call_member(context.obj, lambda member: member.agreements.get(agreement))
    rows = agreement_rows(details)
    if document is not None or salt:
        require_cited(details, salted_digest(None, *_read_document(document, salt)))
        rows += (("checked", f"{document} is the cited document"),)
    if json:
        print_json(details)
    else:
        print_table(f"agreement {details['id']}", ["", ""], rows)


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
            entry["until"],
        )
        for entry in agreements
    ]
    print_table("agreements", ["id", "title", "state", "parties", "data", "expires"], rows)
    print_truncation_hint(agreements, f"{suggest('agreement show')} ID")


def _ask_versions(data_sets: Sequence[str]) -> list[str]:
    versions = []
    for data in dict.fromkeys(data_sets):
        question = f"Which versions of {data} does it cover? Give numbers, or all to include future ones too"
        answer: str = typer.prompt(question, default="all")
        if answer.strip().lower() != "all":
            versions += [f"{data}@{number}" for number in re.split(r"[,\s]+", answer.strip())]
    return versions


def _read_document(document: Path | None, salt: str, *, creates_salt: bool = False) -> tuple[str, str]:
    """The file's SHA-256 and its salt. A stored salt is reused, because a second approver repeats the same draft."""
    if document is None:
        return "", salt
    sha256 = file_sha256(document)
    if salt:
        return sha256, salt
    salt_file = document.with_name(f"{document.name}.salt")
    if not salt_file.exists():
        if not creates_salt:
            raise CommandError(f"there is no {salt_file}. Ask the drafter for that file, or pass its text as --salt")
        salt_file.write_text(f"{new_salt()}\n")
        print_note(f"saved the document's salt in {salt_file}")
    return sha256, salt_file.read_text(encoding="utf-8-sig", errors="replace").strip()


def _read_conditions(file: Path) -> str:
    try:
        return file.read_text()
    except UnicodeDecodeError as error:
        raise CommandError(
            f"{file} is not UTF-8 text: save the conditions as UTF-8, at most {CONDITIONS_CHARACTERS_MAX} characters"
        ) from error
