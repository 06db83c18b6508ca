"""`lepton linkage`: find the persons that two members share."""

import csv
from collections.abc import Awaitable, Callable
from enum import StrEnum
from typing import Annotated

import typer

from node.analytics.linkage.messages import QUOTA_MAX
from node.api import Member, Outcome
from node.api.linkage.text import result_sentences
from node.api.reviews.linkage import id_text, who_learns
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.cli.basics import (
    Accept,
    CommandError,
    Json,
    MemberFolder,
    WithDerived,
    Yes,
    console,
    print_json,
    print_table,
    print_text,
    suggest,
)
from node.cli.common import Comment, call_member, publish, report
from node.cli.consent.review import ReviewPrompt
from node.cli.daemon import print_truncation_hint
from node.cli.jobs.draft_options import ReadAs
from node.cli.ordering import result_first, stop_holding
from node.cli.progress import item_bar
from node.edge.rpc import AWAITS_SECOND
from node.edge.rpc.linkage_shapes import Linkage

commands = typer.Typer(
    no_args_is_help=True,
    help="Find the persons that you share with another member, without exchanging lists.\n\nBoth members approve, and "
    "their daemons run a private set intersection. See docs/linkage.md.",
)


class Purpose(StrEnum):
    """The choices for `--for`."""

    COUNT = "count"
    DEDUPLICATE = "deduplicate"
    MATCH = "match"


LinkageId = Annotated[str, typer.Argument(help="The linkage id, or a prefix of it.")]
Columns = Annotated[
    list[str] | None,
    typer.Option(help="For match: the columns that your new data set keeps, separated by commas. May be repeated."),
]
Name = Annotated[
    str,
    typer.Option(
        help="The name of your new data set. Default: its source's, with -deduplicated or -matched. "
        "Repeating a linkage adds a version."
    ),
]
Wait = Annotated[bool, typer.Option("--wait", help="Wait for the result, and fail if the linkage ends without one.")]
Why = Annotated[str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")]


@commands.command()
def propose(
    context: typer.Context,
    data_set: Annotated[str, typer.Argument(metavar="DATASET", help="One of your own data sets.")],
    id_columns: Annotated[
        list[str],
        typer.Option(
            "--id",
            metavar="COLUMN",
            help="The column that identifies a person. It is compared as its type suggests, unless you write "
            "COLUMN:text, COLUMN:integer or COLUMN:date. COLUMN:loose ignores case, spaces, punctuation and invisible "
            "marks. May be repeated, and then all must be equal.",
        ),
    ],
    partners: Annotated[list[str], typer.Option("--with", metavar="MEMBER", help="The other member. Name only one.")],
    purpose: Annotated[
        Purpose,
        typer.Option(
            "--for",
            help="count: you learn how many persons both have. deduplicate: you get a data set without them. "
            "match: each member gets a data set of only them, with a common key.",
        ),
    ],
    columns: Columns = None,
    name: Name = "",
    ids_max: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=QUOTA_MAX,
            help="How many ids the other member may test against yours, in all attempts together. "
            "Default: ten times your number of ids, and at least 100,000.",
        ),
    ] = None,
    description: Annotated[str, typer.Option(help="Why you ask. All members can read it.")] = "",
    read_as: ReadAs = None,
    comment: Comment = "",
    accept: Accept = None,
    wait: Wait = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Propose a linkage to another member, and approve it with your data.

    The command first shows how your ids were read, and who learns what.

    Example: lepton linkage propose patients --id national_id --with clinic --for count
    """
    if len(partners) > 1:
        raise CommandError("a linkage is between two members, so pass --with once. Propose one linkage to each member")

    def call(member: Member) -> Awaitable[Outcome]:
        return member.linkages.propose(
            data_set,
            id_columns=id_columns,
            partner=partners[0],
            purpose=purpose.value,
            columns=_split(columns),
            name=name,
            ids_max=ids_max,
            description=description,
            read_as=read_as or (),
            comment=comment,
            accept=accept or (),
        )

    _consent(context.obj, call, None, wait=wait, yes=yes, json=json)


@commands.command()
def approve(
    context: typer.Context,
    linkage: LinkageId,
    data_set: Annotated[str, typer.Option("--dataset", metavar="NAME", help="One of your own data sets.")] = "",
    id_columns: Annotated[
        list[str] | None,
        typer.Option(
            "--id",
            metavar="COLUMN",
            help="Your column for each of the proposer's, in the same order. Default: the proposer's names.",
        ),
    ] = None,
    ids_max: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=QUOTA_MAX,
            help="How many ids the other member may test against yours, in all attempts together. Required at first.",
        ),
    ] = None,
    columns: Columns = None,
    name: Name = "",
    read_as: ReadAs = None,
    repeat_under: Annotated[
        str,
        typer.Option(
            metavar="AGREEMENT",
            help="Also approve repeats with the same terms and columns, and your data set's latest version, while this "
            "agreement is in force. --ids-max is then the total of all runs. An opt-out or a restore pauses this.",
        ),
    ] = "",
    comment: Comment = "",
    accept: Accept = None,
    wait: Wait = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Approve a linkage with your data.

    It runs once both members have approved it. To retry it or to raise --ids-max, approve it again: the options that
    you omit keep their values.

    Example: lepton linkage approve 5be1 --dataset registry --id nid --ids-max 200000
    """

    def call(member: Member) -> Awaitable[Outcome]:
        return member.linkages.approve(
            linkage,
            data_set,
            id_columns=id_columns or (),
            ids_max=ids_max,
            columns=_split(columns),
            name=name,
            read_as=read_as or (),
            repeat_under=repeat_under,
            comment=comment,
            accept=accept or (),
        )

    _consent(context.obj, call, linkage, wait=wait, yes=yes, json=json)


@commands.command()
def refuse(context: typer.Context, linkage: LinkageId, why: Why = "", json: Json = False) -> None:
    """Refuse a linkage that another member has proposed to you.

    Example: lepton linkage refuse 5be1 --why "we have no legal basis"
    """
    done = f"Refused linkage {linkage[:8]}."
    publish(context.obj, lambda member: member.linkages.refuse(linkage, why), json=json, done=done)


@commands.command()
def stop(
    context: typer.Context, linkage: LinkageId, why: Why = "", with_derived: WithDerived = False, json: Json = False
) -> None:
    """Stop a linkage that you have proposed or approved.

    This takes effect at once, even if your daemon is not running. It also ends your approval of the linkage's repeats.

    Example: lepton linkage stop 5be1 --why "wrong data set"
    """
    done = f"Stopped linkage {linkage[:8]}. What either member has already learned or stored stays."
    publish(
        context.obj, lambda member: member.linkages.stop(linkage, why, with_derived=with_derived), json=json, done=done
    )


@commands.command()
def show(context: typer.Context, linkage: LinkageId, wait: Wait = False, json: Json = False) -> None:
    """Show a linkage's terms, its state, and what you have approved and learned.

    Example: lepton linkage show 5be1 --wait
    """
    if wait:
        _follow(context.obj, linkage, json=json)
        return
    details = call_member(context.obj, lambda member: member.linkages.get(linkage))
    if json:
        print_json(details)
        return
    print_table(f"linkage {details['id']}", ["", ""], [row for row in _rows(details) if row[1]])
    for sentence in result_sentences(details):
        print_text(sentence)


@commands.command(name="list")
def list_linkages(context: typer.Context, json: Json = False) -> None:
    """List the network's linkages, newest first.

    Example: lepton linkage list
    """
    linkages = call_member(context.obj, lambda member: member.linkages.list())
    if json:
        print_json(linkages)
        return
    rows = [
        (one["id"][:16], one["proposer"], one["partner"], one["purpose"], one["state"], ", ".join(one["waiting_for"]))
        for one in linkages
    ]
    print_table("linkages", ["id", "proposer", "partner", "for", "state", "waiting for"], rows)
    print_truncation_hint(linkages, f"{suggest('linkage show')} ID")


def _consent(
    member: MemberFolder,
    call: Callable[[Member], Awaitable[Outcome]],
    linkage: str | None,
    *,
    wait: bool,
    yes: bool,
    json: bool,
) -> None:
    """Make a proposal, or approve `linkage`. With `wait`, the JSON document is the linkage instead of the outcome."""
    prompt = ReviewPrompt(yes=yes, json=json, details=False)
    # The wait can last for days, so the review must not follow it.
    with result_first():
        outcome = call_member(member, call, json=json, confirm=prompt)
        if linkage is None:
            # Scripts read the new id from the last line.
            stop_holding()
        id_ = linkage or outcome.id
        done = f"{'Proposed' if linkage is None else 'Approved'} linkage {id_[:16]}."
        if linkage is None and outcome.code == AWAITS_SECOND and not json:
            print_text(done)
        if wait:
            done += "\nIts result follows below, once both members have compared their ids."
        else:
            done += f" To wait for its result, run: {suggest('linkage show')} {id_[:8]} --wait"
        if not (wait and json):
            shown = outcome if json else prompt.without_shown(outcome)
            report(shown, as_json=json, done=done, gives_id=linkage is None)
    if wait:
        _follow(member, id_, json=json)


def _follow(member: MemberFolder, linkage: str, *, json: bool) -> None:
    details = call_member(member, lambda client: client.linkages.get(linkage))
    if not json and details["waiting_for"]:
        print_text(f"Waiting for the approval of {', '.join(details['waiting_for'])}. Ctrl-C only stops the waiting.")
    with item_bar("linking", quiet=json or not console.is_terminal) as progress:
        details = call_member(member, lambda client: client.linkages.wait(details["id"], progress))
    if json:
        print_json(details)
    if details["state"] == "approved":
        raise CommandError(f"only {details['proposer']} and {details['partner']} see whether this linkage has run")
    if details["state"] != "done":
        raise CommandError(
            Message.of(
                "linkage {id} has no result ({state}). {reason}",
                id=details["id"][:8],
                state=details["state"],
                reason=details["reason"],
            )
        )
    if not json:
        for sentence in result_sentences(details):
            print_text(sentence)


def _rows(linkage: Linkage) -> list[tuple[str, str]]:
    progress = "" if linkage["progress"] is None else f", {linkage['progress']:.0%}"
    rows = [
        ("proposed", f"by {linkage['proposer']} to {linkage['partner']}, {iso(linkage['proposed_ms'])}"),
        ("for", linkage["purpose"]),
        ("description", linkage["description"]),
        ("id", id_text(linkage)),
        ("reveals", " ".join(who_learns(linkage["purpose"], linkage["proposer"], linkage["partner"]))),
        ("state", linkage["state"] + progress),
        ("reason", linkage["reason"]),
        ("waiting for", ", ".join(linkage["waiting_for"])),
    ]
    if (permit := linkage["permit"]) is None:
        return rows
    return [
        *rows,
        ("your data", f"{permit['data_set']}, version {permit['version']}"),
        ("your id", ", ".join(permit["id_columns"])),
        ("your quota", f"{permit['ids_tested']:,} of {permit['ids_max']:,} ids used"),
        ("repeats under", permit.get("repeat_under", "")[:16]),
        ("new data set", permit["name"]),
        ("its columns", ", ".join(permit["columns"])),
    ]


def _split(columns: list[str] | None) -> list[str]:
    """A column whose name has a comma is written in double quotes, as in a CSV file."""
    return [
        name.strip() for names in csv.reader(columns or (), skipinitialspace=True) for name in names if name.strip()
    ]
