"""`lepton permit`: who may use this member's data now."""

from collections.abc import Sequence
from typing import Annotated

import typer

from node.api.data_results import permit_state
from node.api.oversight.permit_text import expiry_text, limits_text, recipients_text, summary_rows
from node.api.permit_shapes import PermitDetails, PermitSummary
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.cli.basics import INTEGER_MAX, Accept, Json, WithDerived, print_json, print_table, print_text, suggest
from node.cli.common import Comment, OutsideAgreement, call_member, publish

commands = typer.Typer(no_args_is_help=True, help="See who may use your data now, and stop or confirm it.")

PermitId = Annotated[str, typer.Argument(help="The permit's id, or a prefix of it.")]


@commands.command("list")
def list_permits(
    context: typer.Context,
    all_: Annotated[bool, typer.Option("--all", help="Also list ended permits, and the members' pinned keys.")] = False,
    json: Json = False,
) -> None:
    """List the permits in force, and what waits for confirmation. Works without the daemon.

    Example: lepton permit list
    """
    permits = call_member(context.obj, lambda member: member.permits.list(all=all_))
    if json:
        print_json(permits)
        return
    if active := [permit for permit in permits if permit["state"] == "active"]:
        _print_permits("Permits in force", active)
    else:
        print_text("No permit is in force, so no other member may use your data.")
    if ended := [permit for permit in permits if permit["state"] not in ("active", "unconfirmed")]:
        _print_permits("Ended", ended, with_state=True)
    if waiting := [permit for permit in permits if permit["state"] == "unconfirmed"]:
        _print_permits("Waiting for confirmation", waiting)
        print_text(f"These have no effect yet. To accept one: {suggest('permit confirm')} ID")
        if any(permit["kind"] in ("job", "study") for permit in waiting):
            print_text("Approve a job or study again instead, with its data and options.")
        print_text(f"To reject one: {suggest('permit stop')} ID")


@commands.command()
def show(context: typer.Context, permit: PermitId, json: Json = False) -> None:
    """Show a permit's terms, its history, and what was released under it.

    Example: lepton permit show 7c01
    """
    details = call_member(context.obj, lambda member: member.permits.show(permit))
    if json:
        print_json(details)
        return
    rows = [("id", details["id"]), ("state", permit_state(details)), *summary_rows(details), *details["terms"].items()]
    print_table("Permit", ["", ""], rows)
    _print_entries(details)


@commands.command()
def stop(
    context: typer.Context,
    permit: PermitId,
    why: Annotated[str, typer.Option(help="The reason. All members may see it.")] = "",
    with_derived: WithDerived = False,
    json: Json = False,
) -> None:
    """End a permit at once, or reject one that waits for confirmation.

    It takes one person, and works without the daemon and whatever the ledger shows. A stopped budget falls to 0, and a
    stopped member gets no data at all. That member's grants whose key has left are also revoked, which is public and
    final. Data that was already sent cannot be recalled. See docs/permits.md.

    Example: lepton permit stop 7c01 --why "the project has ended"
    """
    done = f"Stopped permit {permit[:12]}."
    publish(
        context.obj,
        lambda member: member.permits.stop(permit, why=why, with_derived=with_derived),
        json=json,
        done=done,
    )


@commands.command("stop-data")
def stop_data(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The data set's name.")],
    why: Annotated[str, typer.Option(help="The reason. All members may see it.")] = "",
    json: Json = False,
) -> None:
    """End every use of a data set, its copies and the data sets that are derived from it.

    This revokes all grants and authorizations, ends the grants by access rules, and stops all jobs, studies, tasks and
    linkages on them. It cannot be undone, but deletes nothing. It takes one person, and works without the daemon.
    Data that was already sent cannot be recalled. See docs/stopping.md.

    Example: lepton permit stop-data patients --why "ethics approval has ended"
    """
    done = f"Stopped all use of {name}."
    publish(context.obj, lambda member: member.permits.stop_data(name, why=why), json=json, done=done)


@commands.command()
def confirm(
    context: typer.Context,
    permit: PermitId,
    version: Annotated[
        int | None,
        typer.Option(min=1, max=INTEGER_MAX, help="The version to which a grant is extended. Default: the latest."),
    ] = None,
    outside_agreement: OutsideAgreement = False,
    comment: Comment = "",
    accept: Accept = None,
    yes: Annotated[bool, typer.Option("--yes", help="Confirm without showing the terms and asking.")] = False,
    json: Json = False,
) -> None:
    """Accept a member's new keys, or consent in your name that only the ledger shows.

    Other members can forge both, so compare keys by phone, and consent with your own records. This command also lifts
    the stop of a member, and the bar on automatic grants after a revocation. With --outside-agreement, it keeps a grant
    that your inbox lists as outside your agreements.

    For a grant in force, it adds a version that the grant does not cover, such as one with a further column.

    Example: lepton permit confirm 7c01
    """
    done = f"Confirmed permit {permit[:12]}."
    publish(
        context.obj,
        lambda member: member.permits.confirm(
            permit, version=version, outside_agreement=outside_agreement, comment=comment, accept=accept or ()
        ),
        yes=yes,
        json=json,
        done=done,
    )


@commands.command("accept")
def accept_findings(
    context: typer.Context,
    job: Annotated[str, typer.Argument(help="The id of the job, which is also that of its permit, or a prefix of it.")],
    accept: Accept = None,
    comment: Comment = "",
    json: Json = False,
) -> None:
    """Let a running job go on despite a finding that holds back your updates.

    Without --accept, it explains the findings, and a terminal asks whether to accept them.

    Example: lepton permit accept 3f9a --accept model-unchanged
    """
    done = f"Accepted. This member takes part in job {job[:12]} again."
    publish(
        context.obj,
        lambda member: member.permits.accept(job, accept=accept or (), comment=comment),
        json=json,
        done=done,
    )


def _print_permits(title: str, permits: Sequence[PermitSummary], *, with_state: bool = False) -> None:
    """Without the columns that are empty."""
    rows = [
        {
            "id": permit["id"][:12],
            "kind": permit["kind"],
            "state": permit_state(permit) if with_state or permit["paused"] else "",
            "what": permit["title"],
            "data": ", ".join(permit["data"]),
            "recipients": recipients_text(permit),
            "expires": expiry_text(permit),
            "spent": limits_text(permit),
        }
        for permit in permits
    ]
    columns = [column for column in rows[0] if any(row[column] for row in rows)]
    print_table(title, columns, [[row[column] for column in columns] for row in rows])
    for permit in permits:
        for note in permit["notes"]:
            print_text(Message(permit["id"][:12], ": ", note))


def _print_entries(details: PermitDetails) -> None:
    changes = [
        (iso(change["time_ms"]), change["event"], change["person"], change["epsilon"], change["reason"])
        for change in details["history"]
    ]
    if changes:
        print_table("History", ["time", "event", "person", "ε", "reason"], changes)
    releases = [(iso(release["time_ms"]), release["what"], release["epsilon"]) for release in details["releases"]]
    if releases:
        print_table(
            f"Releases (the last {len(releases)} of {details['release_count']:,})", ["time", "what", "ε"], releases
        )
