"""`lepton chain`: read and verify this member's copy of the chain."""

from datetime import UTC, datetime
from typing import Annotated

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress

from node.api import Member
from node.api.ledger import BlockSummary
from node.app.text.terminal import text_column
from node.app.text.units import counted
from node.cli.basics import INTEGER_MAX, Json, console, print_json, print_table, print_text
from node.cli.common import call_member
from node.cli.ledger import backup

commands = typer.Typer(
    no_args_is_help=True,
    help="Inspect, verify and back up this member's copy of the ledger.\n\nThese commands work without the daemon.",
)

PANEL = "Inspect"
PROGRESS_EVERY = 50


@commands.command(rich_help_panel=PANEL)
def blocks(
    context: typer.Context,
    last: Annotated[int, typer.Option(min=1, max=INTEGER_MAX, help="How many blocks to list.")] = 20,
    json: Json = False,
) -> None:
    """List the latest blocks, newest first.

    Example: lepton chain blocks --last 5
    """

    async def newest(member: Member) -> tuple[int, list[BlockSummary]]:
        return await member.ledger.base(), await member.ledger.blocks(last)

    base, summaries = call_member(context.obj, newest)
    if json:
        print_json(summaries)
        return
    if not summaries:
        print_text("No blocks yet. The first transaction or heartbeat creates one.")
        return
    rows = [
        (b["height"], b["digest"][:16], _utc(b["time_ms"]), b["author"], b["transactions"], b["round"])
        for b in summaries
    ]
    print_table("Blocks", ["height", "digest", "time (UTC)", "author", "transactions", "round"], rows)
    if len(summaries) < last and base > 1:
        print_text(f"This member stores no full blocks below height {base}.")


@commands.command(rich_help_panel=PANEL)
def block(
    context: typer.Context,
    height: Annotated[int, typer.Argument(min=1, max=INTEGER_MAX, help="The block's height.")],
    json: Json = False,
) -> None:
    """Show a block's header, signers and transactions.

    Example: lepton chain block 3 --json
    """
    details = call_member(context.obj, lambda member: member.ledger.block(height))
    if json:
        print_json(details)
        return
    table = [
        (name, " ".join(value) if name == "signed_by" else value)
        for name, value in details.items()
        if name != "receipts"
    ]
    print_table(f"Block {height}", ["", ""], table)
    rows = [
        (r["org"], f"{r['contract']}.{r['method']}", r["transaction"][:16], r["code"], r["reason"])
        for r in details["receipts"]
    ]
    print_table("Transactions", ["organisation", "call", "id", "outcome", "reason"], rows)


@commands.command(rich_help_panel=PANEL)
def tx(
    context: typer.Context,
    transaction: Annotated[str, typer.Argument(help="The transaction's id, 64 hexadecimal digits.")],
    json: Json = False,
) -> None:
    """Show a transaction's block and outcome.

    Example: lepton chain tx 9c1f... --json
    """
    details = call_member(context.obj, lambda member: member.ledger.transaction(transaction))
    if json:
        print_json(details)
        return
    print_table(f"Transaction {transaction}", ["", ""], [(name, str(value)) for name, value in details.items()])


@commands.command(rich_help_panel=PANEL)
def verify(context: typer.Context, json: Json = False) -> None:
    """Replay the chain and verify every signature and result.

    Works offline, and reports the first height at which the database differs from what the network agreed on. It stops
    at a block that needs a different CEL version from the installed one.

    If this member pruned its chain or joined from a snapshot, the command verifies the remaining blocks and that they
    descend from the genesis.

    Example: lepton chain verify
    """
    progress = Progress(text_column("blocks"), BarColumn(), MofNCompleteColumn(), console=console, disable=json)
    with progress:
        task = progress.add_task("", total=None)

        def advance(height: int, top: int) -> None:
            if height % PROGRESS_EVERY == 0:
                progress.update(task, completed=height, total=top)

        verified = call_member(context.obj, lambda member: member.ledger.verify(progress=advance))
        progress.update(task, completed=verified.height, total=verified.height)
    if json:
        print_json(backup.verified_json(verified))
        return
    print_text(
        f"The chain is valid up to height {verified.height}: "
        f"{counted(verified.transactions, 'transaction')}.{backup.pruning_note(verified)}",
    )
    print_text(f"head       {verified.head_digest.hex()}")
    print_text(f"state root {verified.state_root.hex()}")


backup.add_to(commands)


def _utc(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1_000, UTC).isoformat(sep=" ", timespec="milliseconds")[:-6]
