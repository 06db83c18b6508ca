"""Commands that ask for and give access to data sets: `lepton data request`, `grant`, `authorize` and so on."""

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer

from node.api.requests import grant_effect
from node.api.shapes import DataGrant, ListedDataSet, Request
from node.cli.common import Json, Yes, ask, console, print_json, print_table, publish, say_more

NO_RECALL = "No member serves the data on this permission any more. What was already received cannot be taken back."
PURPOSE_SHOWN = 24
"""Characters of a purpose shown in the table, so that it fits in 120 columns; `--json` prints all."""

Name = Annotated[str, typer.Argument(help="The data set's name, without the owner.")]
Recipient = Annotated[str, typer.Option("--to", help="The other organisation.")]
RequestId = Annotated[str, typer.Argument(help="The request's id (64 hexadecimal digits), or its first digits.")]
Why = Annotated[str, typer.Option(help="The reason. It is published: all members can read it, for ever.")]


def add_to(data: typer.Typer) -> None:
    """Add the commands to `lepton data`."""
    for command in (request, requests, grant, refuse, revoke, cancel, authorize, unauthorize, share):
        data.command()(command)


def request(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The data set: owner/name.")],
    purpose: Annotated[
        str, typer.Option(help="What you will use the data for. With --agreement, one of the agreement's purposes.")
    ],
    operation: Annotated[str, typer.Option(help="train, evaluate, statistics, download or compute.")],
    agreement: Annotated[
        str | None, typer.Option(help="The agreement that covers this use: its id, or its first digits.")
    ] = None,
    words: Annotated[str, typer.Option(help="A message to the owner.")] = "",
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Ask to use another organisation's data set. The owner's contract decides at once; without one, a person does.

    Example: lepton --dir budapest data request cleveland/patients --purpose "heart research" --operation train
    """
    outcome = publish(
        context.obj,
        lambda member: member.requests.ask(
            name, purpose=purpose, operation=operation, agreement=agreement or "", words=words
        ),
        yes=yes,
        json=json,
    )
    if not json:
        _tell(ask(context.obj, lambda member: member.requests.get(outcome.id)))


def requests(
    context: typer.Context,
    data: Annotated[str, typer.Option(help="Only those for this data set: owner/name.")] = "",
    everybody: Annotated[bool, typer.Option("--all", help="Also list requests between other members.")] = False,
    json: Json = False,
) -> None:
    """List requests for your data sets, and your requests for others' data sets, newest first.

    Example: lepton --dir cleveland data requests
    """
    found = ask(context.obj, lambda member: member.requests.list(data, everybody=everybody))
    if json:
        print_json(found)
        return
    show_requests(found)
    say_more(found, "lepton data requests --data OWNER/NAME")


def grant(context: typer.Context, request: RequestId, yes: Yes = False, json: Json = False) -> None:
    """Grant a request for your data set.

    Both download and train hand over the rows: the requester can fetch the whole data set and its key. With any other
    operation the rows stay with you.

    Example: lepton --dir cleveland data grant 7c01
    """
    publish(context.obj, lambda member: member.requests.grant(request), yes=yes, json=json)
    if not json:
        granted = ask(context.obj, lambda member: member.requests.get(request))
        console.print(grant_effect(granted), markup=False, soft_wrap=True)


def refuse(context: typer.Context, request: RequestId, why: Why, yes: Yes = False, json: Json = False) -> None:
    """Refuse a request for your data set.

    Example: lepton --dir cleveland data refuse 7c01 --why "only for members of the study"
    """
    publish(context.obj, lambda member: member.requests.refuse(request, why), yes=yes, json=json)


def revoke(context: typer.Context, request: RequestId, why: Why, json: Json = False) -> None:
    """Withdraw a grant. No member serves the data on it any more, and training no longer uses the data.

    What the other organisation already received cannot be taken back. The next version of the data set has a new key,
    which that organisation does not get.

    Example: lepton --dir cleveland data revoke 7c01 --why "the study is over"
    """
    publish(context.obj, lambda member: member.requests.revoke(request, why), json=json)
    if not json:
        console.print(NO_RECALL)


def cancel(context: typer.Context, request: RequestId, json: Json = False) -> None:
    """Withdraw your own request, even if it was granted.

    Example: lepton --dir budapest data cancel 7c01
    """
    publish(context.obj, lambda member: member.requests.cancel(request), json=json)


def authorize(context: typer.Context, name: Name, to: Recipient, yes: Yes = False, json: Json = False) -> None:
    """Let another organisation fetch your data set for any use, without a request.

    Example: lepton --dir cleveland data authorize patients --to budapest
    """
    publish(context.obj, lambda member: member.sharing.authorize(name, to), yes=yes, json=json)


def unauthorize(context: typer.Context, name: Name, to: Recipient, json: Json = False) -> None:
    """Withdraw an authorisation. What the other organisation already received cannot be taken back.

    Example: lepton --dir cleveland data unauthorize patients --to budapest
    """
    publish(context.obj, lambda member: member.sharing.unauthorize(name, to), json=json)
    if not json:
        console.print(NO_RECALL)


def share(
    context: typer.Context,
    name: Name,
    file: Annotated[Path, typer.Argument(help="The file that you hand over.")],
    to: Recipient,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Record on the ledger that you hand over a data set yourself. Refused unless the recipient is authorised.

    Example: lepton --dir cleveland data share patients data/patients.csv --to budapest
    """
    publish(context.obj, lambda member: member.sharing.record(name, file, to), yes=yes, json=json)


def _tell(found: Request) -> None:
    """Print how a request was decided in the block that contains it."""
    words = f": {found['why']}" if found["why"] else ""
    console.print(f"the request is {found['state']}{words}", markup=False, soft_wrap=True)


def show_requests(found: Sequence[Request]) -> None:
    """Print a table of requests, then the reasons of those that were decided or are no longer valid."""
    columns = ["id", "data", "requester", "operation", "purpose", "agreement", "state", "fetched"]
    print_table("requests", columns, [_listed(one) for one in found])
    for one in found:
        if why := _why(one):
            console.print(f"{one['id'][:8]} is {why}", markup=False, highlight=False, soft_wrap=True)


def show_grants(data_sets: Sequence[ListedDataSet]) -> None:
    """Print the grants that this member gave or received, and the totals of all members."""
    grants = [_listed_grant(one) for data in data_sets for one in data["grants"]]
    if grants:
        print_table("grants", ["data", "id", "recipient", "operation", "state", "rows", "fetches"], grants)
    totals = [
        (data["data"], org, counts["grants"], counts["fetches"])
        for data in data_sets
        for org, counts in data["access"].items()
    ]
    if totals:
        print_table("grants and fetches by member", ["data", "member", "granted requests", "fetches"], totals)


def _listed_grant(found: DataGrant) -> tuple[object, ...]:
    if found["sealed_versions"]:
        rows = f"key released: version {', '.join(map(str, found['sealed_versions']))}"
    else:
        rows = "key not released" if found["releases_rows"] else "stay with the owner"
    shown = (found["data"], found["id"][:8], found["recipient"], found["operation"], found["state"])
    return (*shown, rows, found["fetches"])


def _listed(found: Request) -> tuple[object, ...]:
    purpose = found["purpose"]
    if len(purpose) > PURPOSE_SHOWN:
        purpose = purpose[: PURPOSE_SHOWN - 1] + "…"
    state = "lapsed" if _has_lapsed(found) else found["state"]
    shown = (found["id"][:8], found["data"], found["requester"], found["operation"], purpose)
    return (*shown, (found["agreement"] or "")[:8], state, found["fetches"])


def _why(found: Request) -> str:
    if _has_lapsed(found):
        return f"granted, but not valid now: {found['why_not']}"
    return f"{found['state']}: {found['why']}" if found["why"] else ""


def _has_lapsed(found: Request) -> bool:
    """Whether a grant is no longer valid although nobody revoked it."""
    return found["state"] == "granted" and not found["stands"]
