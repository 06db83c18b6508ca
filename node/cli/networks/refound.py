"""The `lepton network refound` command."""

import dataclasses
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from node.app.folder.settings import Folder
from node.base.messages import Message
from node.cli.basics import CommandError, Json, print_json, print_text, sanitize, suggest
from node.cli.common import call_member

if TYPE_CHECKING:
    from node.app.admin.refounding.step import Refounding


def refound(
    context: typer.Context,
    file: Annotated[
        Path | None,
        typer.Argument(help="The file that the founders pass on, or the genesis file of a finished refounding."),
    ] = None,
    others: Annotated[
        list[str] | None, typer.Option("--with", help="To start a new file: another remaining member. Repeatable.")
    ] = None,
    accept_fork: Annotated[
        bool, typer.Option("--accept-fork", help="Proceed although a second successor cannot be ruled out.")
    ] = False,
    reset_time: Annotated[
        bool, typer.Option("--reset-time", help="Set a ledger that is ahead of the clock back to the clock's time.")
    ] = False,
    cancel: Annotated[
        bool, typer.Option("--cancel", help="Return to the old chain, if this member has not signed yet.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Don't ask for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Continue a network that has lost its quorum for good, on a new chain.

    It takes a majority of the members, or the survivor of two with `--accept-fork`. Stop the daemons first. One member
    starts a file and names the others. Each then runs this command on the file and passes it on, until it reports that
    the successor is installed. After an interruption, run it again.

    Keys, data sets, models, results and spent privacy budgets carry over. Running jobs and open studies end. See
    docs/members.md#refound-a-network.

    With `--reset-time`, all members can be founders. See docs/unattended.md#if-the-ledger-is-ahead-of-the-clock.

    Example: lepton network refound trio.refounding --with east

    Example: lepton network refound trio.refounding
    """
    if cancel:
        call_member(context.obj, lambda member: member.network.cancel_refounding())
        if json:
            print_json({"state": "cancelled"})
        else:
            print_text(f"Cancelled. Start the daemon on the old chain: {suggest('run')}")
            print_text("If you passed the file on, tell the other founders: one that has signed it cannot go back.")
        return
    if file is None:
        raise CommandError(
            Message.of("name the file to start or continue, such as: {lepton network refound} FILE --with ORG")
        )
    result = call_member(
        context.obj,
        lambda member: member.network.refound(
            file, others=others or (), accept_fork=accept_fork, reset_time=reset_time
        ),
        yes=yes,
        json=json,
    )
    if json:
        print_json(dataclasses.asdict(result))
    else:
        _print_result(result, shlex.quote(str(file)))


def _print_result(result: "Refounding", file: str) -> None:
    if result.not_carried:
        print_text(f"Does not carry over from block {result.height}:")
        for line in result.not_carried:
            print_text(f"  - {sanitize(line, keep_newlines=False)}")
    if result.state != "installed":
        done = "Retired the old chain" if result.chain is None else f"Signed the successor, chain {result.chain}"
        print_text(f"{done}. Waiting for: {', '.join(result.waiting_for)}.")
        print_text(
            Message.of("Pass the file on. The next founder runs: {lepton network refound elsewhere} {file}", file=file)
        )
        print_text("Run the same command when the file comes back.")
        return
    print_text(f"Installed the successor, chain {result.chain}. Its founders are {', '.join(result.founders)}.")
    if Folder(Path(result.archive)).ledger.exists():
        print_text(f"The old ledger, and the genesis file for its model cards and results, are in {result.archive}.")
    else:
        print_text(
            f"This folder had no ledger. The genesis file for old model cards and results is in {result.archive}."
        )
    if not result.is_founder:
        print_text(f"To apply for admission under your name, get an invite and run: {suggest('network join')} INVITE")
    elif len(result.founders) > 1:
        print_text(
            Message.of(
                "Every founder that has not installed it yet runs: {lepton network refound elsewhere} {file}", file=file
            )
        )
    print_text(f"Make a new backup, and start the daemon: {suggest('run')}")
    if result.is_founder:
        print_text(f"If this folder was restored from a backup, it may not vote until you run: {suggest('recover')}")
