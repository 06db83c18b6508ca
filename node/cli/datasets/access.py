"""The `lepton data` commands that request, grant and revoke access to data sets."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api.shapes import DataGrant, GrantReview, ListedDataSet, Request
from node.app.text.grant_text import grant_effect, terms_rows, versions_text
from node.cli.basics import Accept, Json, WithDerived, Yes, console, print_json, print_table, print_text, suggest
from node.cli.common import Comment, OutsideAgreement, call_member, publish
from node.cli.daemon import print_truncation_hint

NO_RECALL = "Members no longer serve the data under it. Data that was already received cannot be recalled."
PURPOSE_SHOWN = 24
"""Characters of a purpose shown in the table, so that it fits in 120 columns; `--json` prints all."""

Name = Annotated[str, typer.Argument(help="The name of the data set, without its owner.")]
Recipient = Annotated[str, typer.Option("--to", help="The receiving organisation.")]
RequestId = Annotated[str, typer.Argument(help="The request id, or a prefix of it.")]
Why = Annotated[str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")]


def request(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The data set, as OWNER/NAME.")],
    purpose: Annotated[
        str, typer.Option(help="What you will use the data for. With --agreement, one of the agreement's purposes.")
    ],
    operation: Annotated[
        list[str],
        typer.Option(
            help="What you want to do with the data: train, evaluate, statistics, download, or compute (run a task). "
            "Repeat it for several."
        ),
    ],
    agreement: Annotated[
        str | None,
        typer.Option(help="The id (or prefix) of an agreement that covers this use. Default: the one that ends last."),
    ] = None,
    words: Annotated[str, typer.Option(help="A message to the owner.")] = "",
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Request access to another organisation's data set.

    If the owner has an access contract, it decides immediately. Otherwise the request waits for the owner to grant or
    refuse it.

    Example: lepton data request cleveland/patients --purpose "heart research" --operation train
    """
    outcome = publish(
        context.obj,
        lambda member: member.requests.ask(
            name, purpose=purpose, operation=operation, agreement=agreement or "", words=words
        ),
        yes=yes,
        json=json,
        done=lambda outcome: "" if outcome.notes else f"Submitted request {outcome.id[:8]} for {name}.",
        gives_id=True,
    )
    if not json:
        _print_decision(call_member(context.obj, lambda member: member.requests.get(outcome.id)))


def requests(
    context: typer.Context,
    data: Annotated[str, typer.Option(help="List only requests for this data set (OWNER/NAME).")] = "",
    everybody: Annotated[bool, typer.Option("--all", help="Also list requests between other members.")] = False,
    json: Json = False,
) -> None:
    """List incoming and outgoing access requests, newest first.

    Example: lepton data requests
    """
    listed = call_member(context.obj, lambda member: member.requests.list(data, everybody=everybody))
    if json:
        print_json(listed)
        return
    show_requests(listed)
    print_truncation_hint(listed, f"{suggest('data requests')} --data OWNER/NAME")


def grant(
    context: typer.Context,
    request: RequestId,
    version: Annotated[
        list[int] | None,
        typer.Option(
            help="Cover only this version. Repeat it for several. Default: the latest, and later ones with no "
            "further column."
        ),
    ] = None,
    operation: Annotated[
        list[str] | None,
        typer.Option(
            help="Grant only this operation. Repeat it for several. Default: those requested, "
            "and train with a download."
        ),
    ] = None,
    until: Annotated[str, typer.Option(help="The grant's last day in UTC, such as 2099-06-30, or a time.")] = "",
    beneficiary: Annotated[
        list[str] | None,
        typer.Option(
            help="Let the rows serve only work among you, the requester and this member. Repeat it for several, "
            "or name the requester to allow no others."
        ),
    ] = None,
    outside_agreement: OutsideAgreement = False,
    comment: Comment = "",
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Grant a request for your data set.

    A grant for download or train lets the requester fetch the rows and their key. With any other operation, the rows
    stay with you. The grant ends with any agreement that covers the request, and has that agreement's limits.
    Once you have signed an agreement on the data set with the requester, one in force must cover the grant.

    Example: lepton data grant 7c01 --version 2 --until 2099-06-30
    """
    options: dict[str, Any] = {
        "operations": operation or (),
        "until": until,
        "beneficiaries": beneficiary or (),
        "outside_agreement": outside_agreement,
    }
    if not (version or yes or json) and console.is_terminal and sys.stdin.isatty():
        version = _ask_versions(call_member(context.obj, lambda member: member.requests.review(request, **options)))
    outcome = publish(
        context.obj,
        lambda member: member.requests.grant(
            request, versions=version or (), comment=comment, accept=accept or (), **options
        ),
        yes=yes,
        json=json,
        done=f"Granted request {request[:8]}.",
    )
    if outcome.accepted and not json:
        granted = call_member(context.obj, lambda member: member.requests.get(request))
        print_text(grant_effect(granted["requester"], granted["terms"]))
        if granted["agreement"]:
            print_text(f"It is bound to agreement {granted['agreement'][:8]}, and ends with it.")


def refuse(context: typer.Context, request: RequestId, why: Why, yes: Yes = False, json: Json = False) -> None:
    """Refuse a request for your data set.

    Example: lepton data refuse 7c01 --why "only for members of the study"
    """
    publish(
        context.obj,
        lambda member: member.requests.refuse(request, why),
        yes=yes,
        json=json,
        done=f"Refused request {request[:8]}.",
    )


def revoke(
    context: typer.Context, request: RequestId, why: Why, with_derived: WithDerived = False, json: Json = False
) -> None:
    """Revoke a grant, and bar that member from automatic grants of the data set.

    That member also loses its other grants for the data set, its copies and the data sets that are derived from it.

    Members stop serving the data under this grant, and training stops using it. Data that was already received cannot
    be recalled. The next version of the data set gets a new key, which the other organisation does not receive.

    Example: lepton data revoke 7c01 --why "the study is over"
    """
    publish(
        context.obj,
        lambda member: member.requests.revoke(request, why, with_derived=with_derived),
        json=json,
        done=f"Revoked grant {request[:8]}. {NO_RECALL}",
    )


def cancel(context: typer.Context, request: RequestId, json: Json = False) -> None:
    """Cancel your own request, even if it was granted.

    Example: lepton data cancel 7c01
    """
    publish(
        context.obj, lambda member: member.requests.cancel(request), json=json, done=f"Cancelled request {request[:8]}."
    )


def authorize(
    context: typer.Context,
    name: Name,
    to: Recipient,
    outside_agreement: OutsideAgreement = False,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Give an organisation access without a request.

    It can then fetch the latest version, and later ones with no further column, for any use. That is more than the
    data set's purpose, so you must accept it once.

    Example: lepton data authorize patients --to budapest --accept purpose-differs
    """
    publish(
        context.obj,
        lambda member: member.sharing.authorize(name, to, outside_agreement=outside_agreement, accept=accept or ()),
        yes=yes,
        json=json,
        done=f"Authorised {to} to fetch {name}.",
    )


def unauthorize(
    context: typer.Context, name: Name, to: Recipient, with_derived: WithDerived = False, json: Json = False
) -> None:
    """End a member's access to a data set, however it was given, and bar it from automatic grants.

    This also covers copies, and the data sets that are derived from it.
    Data that was already received cannot be recalled.

    Example: lepton data unauthorize patients --to budapest
    """
    publish(
        context.obj,
        lambda member: member.sharing.unauthorize(name, to, with_derived=with_derived),
        json=json,
        done=f"Revoked the access of {to} to {name}. {NO_RECALL}",
    )


def share(
    context: typer.Context,
    name: Name,
    file: Annotated[Path, typer.Argument(help="The file that you are sharing, which must be a copy of a version.")],
    to: Recipient,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Record that you shared a data set outside Lepton.

    The recipient must be authorised. This only adds a record to the ledger; it does not send the file.

    Example: lepton data share patients data/patients.csv --to budapest
    """
    publish(
        context.obj,
        lambda member: member.sharing.record(name, file, to),
        yes=yes,
        json=json,
        done=f"Recorded that you shared {name} with {to}.",
    )


def _ask_versions(review: GrantReview) -> list[int]:
    """Let the owner choose among the versions. An empty list keeps the default."""
    choices = {str(version["version"]): version for version in review["versions"] if version["covered"]}
    if not choices:
        return []
    rows = [(number, each["registered"], each["label"], ", ".join(each["columns"])) for number, each in choices.items()]
    print_table(f"versions of {review['request']['data']}", ["version", "added", "label", "columns"], rows)
    print_text(f"By default, the grant covers {versions_text(review['terms'])}.")
    while True:
        answer = typer.prompt("Versions to grant (numbers)", default="default").lower().replace(",", " ").split()
        if answer == ["default"]:
            return []
        if answer and all(number in choices for number in answer):
            return [int(number) for number in answer]
        print_text(f"Type default, or some of: {', '.join(choices)}")


def _print_decision(request: Request) -> None:
    """Print a new request's state, which an access contract may already have decided."""
    if request["agreement"]:
        print_text(f"Agreement {request['agreement'][:8]} covers the request.")
    console.print(f"The request is {_explanation(request) or request['status']}", markup=False, soft_wrap=True)


def show_requests(listed: Sequence[Request]) -> None:
    """Print a table of requests, then the reasons of those that were decided or are no longer valid."""
    columns = ["id", "data", "requester", "operation", "purpose", "agreement", "state", "attempts"]
    print_table("requests", columns, [_request_row(entry) for entry in listed])
    if any(entry["fetches"] for entry in listed):
        console.print("Attempts are fetches on the ledger, including those that the owner refused.")
    for entry in listed:
        if entry["status"] == "granted":
            terms = "; ".join(f"{label}: {text}" for label, text in terms_rows(entry["terms"]))
            print_text(f"{entry['id'][:8]} allows {terms}")
        if why := _explanation(entry):
            console.print(f"{entry['id'][:8]} is {why}", markup=False, highlight=False, soft_wrap=True)
        _show_deletion(entry, entry["requester"])


def show_grants(data_sets: Sequence[ListedDataSet]) -> None:
    """Print the grants that this member gave or received, and the totals of all members."""
    grants = [_grant_row(grant) for data in data_sets for grant in data["grants"]]
    if grants:
        print_table("grants", ["data", "id", "recipient", "operation", "state", "rows", "fetch attempts"], grants)
    if any(grant["state"] in ("lapsed", "blocked") for data in data_sets for grant in data["grants"]):
        console.print(f"To see why a grant has lapsed or is blocked, run: {suggest('data requests')}", soft_wrap=True)
    for data in data_sets:
        for grant in data["grants"]:
            _show_deletion(grant, grant["recipient"])
    totals = [
        (data["data"], org, counts["grants"], counts["fetches"])
        for data in data_sets
        for org, counts in data["access"].items()
    ]
    if totals:
        print_table("grants and fetches by member", ["data", "member", "granted requests", "fetch attempts"], totals)


def _show_deletion(grant: Request | DataGrant, recipient: str) -> None:
    if time := grant.get("deleted"):
        statement = f"{grant['id'][:8]}: {recipient} has stated that it deleted the rows from its vault ({time})."
        console.print(statement, markup=False, highlight=False, soft_wrap=True)


def _grant_row(grant: DataGrant) -> tuple[object, ...]:
    if grant["sealed_versions"]:
        rows = f"key prepared: version {', '.join(map(str, grant['sealed_versions']))}"
    else:
        rows = "key not released" if grant["releases_rows"] else "stay with the owner"
    shown = (grant["data"], grant["id"][:8], grant["recipient"], _operations(grant), grant["state"])
    return (*shown, rows, grant["fetches"])


def _request_row(request: Request) -> tuple[object, ...]:
    purpose = request["purpose"]
    if len(purpose) > PURPOSE_SHOWN:
        purpose = purpose[: PURPOSE_SHOWN - 1] + "…"
    shown = (request["id"][:8], request["data"], request["requester"], _operations(request), purpose)
    return (*shown, (request["agreement"] or "")[:8], request["status"], request["fetches"])


def _operations(entry: Request | DataGrant) -> str:
    if entry["operation"] == "any":
        return entry["operation"]
    return ", ".join(entry["terms"]["operations"])


def _explanation(request: Request) -> str:
    """The status with its reason, or nothing if there is no reason."""
    is_held_back = request["state"] == "granted" and request["status"] != "granted"
    why = request["why_not"] if is_held_back else request["why"]
    return f"{request['status']}: {why}" if why else ""
