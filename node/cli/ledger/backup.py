"""`lepton chain export`, `import`, `verify-backup`, `prune` and `repair`: backups and maintenance of the chain."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress

from node.api import Member
from node.app.admin import chain as stored_chain
from node.app.folder.settings import Folder
from node.app.text.terminal import text_column
from node.app.text.units import counted
from node.cli.basics import INTEGER_MAX, CommandError, Json, console, print_json, print_text, suggest
from node.cli.common import call_member
from node.edge.storage import SqliteReader, StoreError, read_genesis
from node.ledger.stored import Verified

PROGRESS_EVERY = 50

File = Annotated[Path, typer.Argument(help="A backup from `lepton chain export`.")]


def add_to(chain: typer.Typer) -> None:
    """Add the commands to `lepton chain`."""
    for name, command in (("export", export), ("import", import_), ("verify-backup", verify_backup)):
        chain.command(name, rich_help_panel="Back up and restore")(command)
    chain.command(rich_help_panel="Maintain")(prune)
    chain.command(rich_help_panel="Maintain")(repair)


def export(
    context: typer.Context, file: Annotated[Path, typer.Argument(help="The file to write.")], json: Json = False
) -> None:
    """Export the chain to a backup file.

    The daemon can keep running. Anyone with the genesis file can verify the backup. If this member pruned its chain or
    joined from a snapshot, the backup contains the latest state and the headers that link it to the genesis.

    Example: lepton chain export cleveland.chain
    """
    with _progress_bar(json, "blocks") as advance:
        height = call_member(context.obj, lambda member: member.ledger.export(file, progress=advance))
    document = {"height": height, "file": str(file), "bytes": file.stat().st_size}
    _print_result(json, document, f"Exported the chain up to height {height} to {file} ({document['bytes']:,} bytes).")


def import_(context: typer.Context, file: File, json: Json = False) -> None:
    """Verify a backup and restore the chain from it.

    The member's folder must not contain a chain yet.

    Example: lepton chain import cleveland.chain
    """
    with _progress_bar(json, "records") as advance:
        verified = call_member(
            context.obj, lambda member: member.ledger.import_from(file, progress=lambda done: advance(done, None))
        )
    _print_verified(json, verified, f"Imported {file}")
    if not json:
        print_text(f"Start the daemon: {suggest('run')}")


def verify_backup(
    context: typer.Context,
    file: File,
    genesis: Annotated[Path | None, typer.Option(help="The genesis file (default: the member's own).")] = None,
    json: Json = False,
) -> None:
    """Verify every block and signature in a backup.

    Needs only the genesis file.

    Example: lepton chain verify-backup cleveland.chain --genesis genesis.json
    """
    trusted = read_genesis(genesis or Folder(context.obj.dir).genesis)
    with _progress_bar(json, "records") as advance:
        verified = stored_chain.verify_backup(file, trusted, lambda done: advance(done, None))
    _print_verified(json, verified, f"{file} is valid")


def prune(
    context: typer.Context,
    keep: Annotated[int, typer.Option(min=1, max=INTEGER_MAX, help="How many recent blocks to keep in full.")],
    json: Json = False,
) -> None:
    """Free disk space by deleting old transactions.

    Stop the daemon first. Block headers are kept, and you can still prove the state and the transactions in the
    remaining blocks. Members that fall behind catch up from a state snapshot, which this command creates if there is
    none.

    To prune automatically, set `keep_blocks` under `[snapshots]` in node.toml.

    Example: lepton chain prune --keep 10000
    """
    old, new = call_member(context.obj, lambda member: member.ledger.prune(keep))
    _print_result(
        json,
        {"base": new, "pruned": new - old},
        f"Pruned {counted(new - old, 'block')}. Full blocks start at height {new}.",
    )


def repair(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Check for corruption and resync from peers if needed.

    Stop the daemon first. If the chain is corrupt, the command offers to move the database aside, so that the daemon
    downloads the chain again. The vote log is kept, which prevents conflicting votes.

    Example: lepton chain repair
    """
    with _progress_bar(json, "blocks", _height(Folder(context.obj.dir))) as advance:
        damage = call_member(
            context.obj, lambda member: member.ledger.damage(progress=lambda done: advance(done, None))
        )
    if damage is None:
        _print_result(json, {"damaged": False}, "The chain is valid. There is nothing to repair.")
        return
    if not yes and (json or not _confirm(f"{damage}\nMove the database aside and resync from peers?")):
        raise CommandError(f"{damage}; nothing was changed. To move the database aside, add --yes")
    moved_to = Member(context.obj.dir).ledger.set_aside()
    document = {"damaged": True, "height": damage.height, "reason": damage.reason, "aside": str(moved_to)}
    advice = f"Moved the database to {moved_to}. Start the daemon to resync from peers."
    _print_result(json, document, f"The chain is corrupt at {damage}\n{advice}")


def _confirm(question: str) -> bool:
    """The end of the input counts as no."""
    try:
        return typer.confirm(question)
    except typer.Abort:
        return False


def _height(folder: Folder) -> int | None:
    """Return the height of the folder's chain, or None if the database is unreadable."""
    try:
        reader = SqliteReader(folder.ledger, frozen=True)
    except StoreError:
        return None
    try:
        return reader.height()
    except StoreError:
        return None
    finally:
        reader.close()


@contextmanager
def _progress_bar(json: bool, label: str, total: int | None = None) -> Iterator[Callable[[int, int | None], None]]:
    progress = Progress(
        text_column("{task.description}"), BarColumn(), MofNCompleteColumn(), console=console, disable=json
    )
    with progress:
        task = progress.add_task(label, total=total)

        last = 0

        def advance(done: int, new_total: int | None) -> None:
            nonlocal last
            last = done
            if done % PROGRESS_EVERY == 0:
                progress.update(task, completed=done, total=new_total if new_total is not None else total)

        yield advance
        progress.update(task, completed=last, total=last)


def _print_result(json: bool, document: dict[str, Any], text: str) -> None:
    if json:
        print_json(document)
    else:
        print_text(text)


def _print_verified(json: bool, verified: Verified, text: str) -> None:
    if json:
        print_json(verified_json(verified))
        return
    print_text(f"{text} up to height {verified.height}.{pruning_note(verified)}")
    print_text(f"head       {verified.head_digest.hex()}")
    print_text(f"state root {verified.state_root.hex()}")


def verified_json(verified: Verified) -> dict[str, Any]:
    """Return the JSON output of `chain verify`, `import` and `verify-backup`."""
    return {
        "height": verified.height,
        "head_digest": verified.head_digest.hex(),
        "state_root": verified.state_root.hex(),
        "transactions": verified.transactions,
        "base": verified.base,
    }


def pruning_note(verified: Verified) -> str:
    """Return a sentence to append if the chain's oldest blocks are missing."""
    if verified.base == 1:
        return ""
    return f" Full blocks start at height {verified.base}; headers link them to the genesis."
