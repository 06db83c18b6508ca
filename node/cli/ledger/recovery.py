"""`lepton recover` and `lepton halt-at`: manual control over a member's voting."""

from datetime import datetime
from typing import Annotated

import typer

from node.base.messages import Message
from node.cli.basics import INTEGER_MAX, CommandError, Json, print_json, print_text, suggest
from node.cli.common import call_member


def add_to(lepton: typer.Typer) -> None:
    """Register `recover` and `halt-at`."""
    lepton.command()(recover)
    lepton.command("halt-at")(halt_at)


def recover(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Accept the risk of conflicting votes.")] = False,
    today: Annotated[
        datetime | None,
        typer.Option(
            "--date",
            formats=["%Y-%m-%d"],
            metavar="YYYY-MM-DD",
            help="Confirm today's date, after more than 400 days without a block.",
        ),
    ] = None,
    twin_stopped: Annotated[
        bool, typer.Option("--twin-stopped", help="Confirm that no other daemon uses this member's keys any more.")
    ] = False,
    json: Json = False,
) -> None:
    """Resume voting after a lost vote log, a long pause or a second daemon.

    `lepton status` says why a member doesn't vote. For `--date` and `--twin-stopped`, see docs/unattended.md. The rest
    of this text is about `--yes`, which forces a member that lost its vote log to vote.

    The vote log (votes.log) records what this member has signed. If it is missing, the daemon follows the chain without
    voting, asks its peers for their heights, and resumes voting three blocks above the highest. That happens
    automatically.

    Use `--yes` only if the chain cannot advance without this member: in a network of 3 members or fewer, or when
    more than a third have lost their vote logs or are offline for a long time.

    **The member may then sign a vote that conflicts with one it has forgotten,** which others can report as a fault. To
    reduce the risk, let the other running members connect first: the command fails while this member is behind any of
    them. Recover one member at a time, and only as many as a quorum needs. If the network has been
    refounded since your backup, first run `lepton network refound` with the new genesis file.

    The recovery is recorded in the vote log and, in the next block, on the ledger, where all members can see it.

    Example: lepton recover --yes
    """
    if (today is not None) + twin_stopped + yes > 1:
        raise CommandError("specify only one of --yes, --date and --twin-stopped")
    if today is not None:
        call_member(context.obj, lambda member: member.confirm_date(today.date()))
        _print_confirmation("date", "Confirmed the date. The ledger resumes once a quorum has done so.", json=json)
        return
    if twin_stopped:
        call_member(context.obj, lambda member: member.confirm_twin_stopped())
        text = "Confirmed. This member now resumes as after a restore."
        _print_confirmation("twin-stopped", text, json=json)
        return
    if not yes:
        raise CommandError(
            Message.of(
                "recovery can make this member sign conflicting votes: read `{lepton recover} --help`, then add --yes"
            )
        )
    recovery = call_member(context.obj, lambda member: member.recover())
    if json:
        print_json(recovery)
    else:
        print_text(
            f"Recovered at height {recovery['recovered_at']}. Voting resumes at height {recovery['votes_from']}."
        )


def _print_confirmation(subject: str, text: str, *, json: bool) -> None:
    if json:
        print_json({"confirmed": subject})
    else:
        print_text(text)


def halt_at(
    context: typer.Context,
    height: Annotated[
        int | None, typer.Argument(min=1, max=INTEGER_MAX, help="The height of the last block to apply.")
    ] = None,
    show: Annotated[bool, typer.Option("--show", help="Show the halt height, if one is set.")] = False,
    off: Annotated[bool, typer.Option("--off", help="Lift the halt and resume voting.")] = False,
    json: Json = False,
) -> None:
    """Pause this member at a block height, for an upgrade.

    The daemon keeps running and answers queries, but does not sign or apply blocks above that height. The halt persists
    across restarts until you run `lepton halt-at --off`.

    For a coordinated upgrade, set the same height on all members, upgrade them, then lift the halt on each. Choose a
    height well ahead: a running job makes several blocks a second.

    Example: lepton halt-at 120000
    """
    if (height is not None) + show + off != 1:
        raise CommandError("specify exactly one of HEIGHT, --show and --off")
    halt = call_member(context.obj, lambda member: member.halt(height, off=off))
    if json:
        print_json(halt)
    elif halt["halt_at"] is None:
        print_text(f"No halt is set. The current height is {halt['height']}.")
    elif halt["halted"]:
        print_text(f"Halted at height {halt['halt_at']}. To resume, run: {suggest('halt-at')} --off")
    else:
        print_text(f"This member will halt at height {halt['halt_at']}. The current height is {halt['height']}.")
