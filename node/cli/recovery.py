"""`lepton recover` and `lepton halt-at`: rare interventions by the operator."""

from typing import Annotated

import typer

from node.cli.common import INTEGER_MAX, CommandError, Json, ask, console, print_json


def add_to(lepton: typer.Typer) -> None:
    """Add the commands to the top level."""
    lepton.command()(recover)
    lepton.command("halt-at")(halt_at)


def recover(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", help="Do it. Without this option, nothing is done.")] = False,
    json: Json = False,
) -> None:
    """Let a member that lost its vote log vote again at once. Read this help first.

    The vote log (votes.log) records what this member has signed. If it is missing, the daemon follows the chain
    without voting, asks the other members for their heights, and votes again three blocks above the highest. That
    needs no command. Use this command only if the chain cannot get that far without this member's votes: in a network
    of 3 members or fewer, or when more than a third have lost their vote logs or are away for long.

    The member may then vote a second time, and differently, at a height where it had voted before it lost the log.
    Others can report that as a fault. To make it less likely, let the other running members connect first: the command
    refuses while this member is behind any of them. Recover one member at a time, and no more than the chain needs.

    The recovery is recorded in the vote log and, with the next block, on the ledger, where all members can see it.

    Example: lepton --dir north recover --yes
    """
    if not yes:
        raise CommandError("this can make the member vote twice: read `lepton recover --help`, then add --yes")
    done = ask(context.obj, lambda member: member.recover())
    if json:
        print_json(done)
    else:
        console.print(f"recovered at height {done['recovered_at']}: this member votes from {done['votes_from']} on")


def halt_at(
    context: typer.Context,
    height: Annotated[
        int | None, typer.Argument(min=1, max=INTEGER_MAX, help="The last block before the halt.")
    ] = None,
    show: Annotated[bool, typer.Option("--show", help="Show whether a halt is set, and at which height.")] = False,
    off: Annotated[bool, typer.Option("--off", help="End the halt: this member votes again.")] = False,
    json: Json = False,
) -> None:
    """Stop this member at a height, for an upgrade. It stays stopped, also after a restart, until you give --off.

    The daemon keeps running and answers, but signs and applies no block above that height. If all members name the same
    height, all stop at the same block: upgrade them, then end the halt at each.

    Example: lepton --dir north halt-at 120000
    """
    if (height is not None) + show + off != 1:
        raise CommandError("give one of these: a height, --show, --off")
    found = ask(context.obj, lambda member: member.halt(height, off=off))
    if json:
        print_json(found)
    elif found["halt_at"] is None:
        console.print(f"no halt; height {found['height']}")
    else:
        state = "halted" if found["halted"] else "runs"
        console.print(f"halts at height {found['halt_at']}; {state}, height {found['height']}")
