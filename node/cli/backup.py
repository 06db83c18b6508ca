"""`lepton chain export`, `import`, `verify-backup`, `prune` and `repair`: back up a member's chain and restore it."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn

from node.api import Member
from node.app.admin import backup
from node.app.folder.settings import Folder
from node.cli.common import INTEGER_MAX, CommandError, Json, ask, console, print_json
from node.edge.storage import SqliteReader, StoreError, read_genesis
from node.ledger.stored import Verified

PROGRESS_EVERY = 50

File = Annotated[Path, typer.Argument(help="The exported file.")]


def add_to(chain: typer.Typer) -> None:
    """Add the commands to `lepton chain`."""
    chain.command("export")(export)
    chain.command("import")(import_)
    chain.command("verify-backup")(verify_backup)
    chain.command("prune")(prune)
    chain.command("repair")(repair)


def export(
    context: typer.Context, file: Annotated[Path, typer.Argument(help="The file to write.")], json: Json = False
) -> None:
    """Write this member's chain to a file that anybody with the genesis file can verify. The daemon may keep running.

    If this member pruned its chain or joined from a snapshot, the file contains the newest state and the headers that
    prove it from the genesis on.

    Example: lepton --dir cleveland chain export cleveland.chain
    """
    with _bar(json, "blocks") as move:
        height = ask(context.obj, lambda member: member.ledger.export(file, progress=move))
    shown = {"height": height, "file": str(file), "bytes": file.stat().st_size}
    _tell(json, shown, f"{file}: the chain up to height {height}, {shown['bytes']} bytes")


def import_(context: typer.Context, file: File, json: Json = False) -> None:
    """Import an exported chain into a member's folder that has no chain yet. Everything in it is verified.

    Example: lepton --dir cleveland chain import cleveland.chain
    """
    with _bar(json, "pieces") as move:
        found = ask(context.obj, lambda member: member.ledger.import_from(file, progress=lambda done: move(done, None)))
    _tell_verified(json, found, f"{file} was imported")


def verify_backup(
    context: typer.Context,
    file: File,
    genesis: Annotated[Path | None, typer.Option(help="The genesis file (default: the member's own).")] = None,
    json: Json = False,
) -> None:
    """Verify an exported chain with nothing but the genesis file: every block and signature that it contains.

    Example: lepton chain verify-backup cleveland.chain --genesis genesis.json
    """
    trusted = read_genesis(genesis or Folder(context.obj.dir).genesis)
    with _bar(json, "pieces") as move:
        found = backup.verify_backup(file, trusted, lambda done: move(done, None))
    _tell_verified(json, found, f"{file} is valid")


def prune(
    context: typer.Context,
    keep: Annotated[int, typer.Option(min=1, max=INTEGER_MAX, help="How many of the newest blocks to keep whole.")],
    json: Json = False,
) -> None:
    """Free disk space: delete the transactions of old blocks and keep their headers. Stop the daemon first.

    Members that are behind then catch up from a snapshot of the state; if there is none, this command makes it. You
    can still prove the state, and transactions in the blocks that are kept. To have the daemon prune by itself, set
    `keep_blocks` under `[snapshots]` in node.toml.

    Example: lepton --dir cleveland chain prune --keep 10000
    """
    old, new = ask(context.obj, lambda member: member.ledger.prune(keep))
    _tell(
        json,
        {"base": new, "pruned": new - old},
        f"{new - old} blocks were pruned; whole blocks begin at height {new}",
    )


def repair(
    context: typer.Context,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")] = False,
    json: Json = False,
) -> None:
    """Find damage in this member's chain. If you agree, move the database away, to fetch the chain from peers again.

    Stop the daemon first. The vote log is kept, so that this member does not sign two different votes for one height.

    Example: lepton --dir cleveland chain repair
    """
    with _bar(json, "blocks", _height(Folder(context.obj.dir))) as move:
        damage = ask(context.obj, lambda member: member.ledger.damage(progress=lambda done: move(done, None)))
    if damage is None:
        _tell(json, {"damaged": False}, "the chain is valid: there is nothing to repair")
        return
    if not yes and (json or not typer.confirm(f"{damage}\nMove the database away and fetch the chain from peers?")):
        raise CommandError(f"{damage}; nothing was changed. To move the database away, add --yes")
    place = Member(context.obj.dir).ledger.set_aside()
    shown = {"damaged": True, "height": damage.height, "reason": damage.reason, "aside": str(place)}
    advice = f"the database is now in {place}; start the daemon, which fetches the chain from peers"
    _tell(json, shown, f"damaged at {damage}\n{advice}")


def _height(folder: Folder) -> int | None:
    """The height of the folder's chain; None if the database is too damaged to tell."""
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
def _bar(json: bool, what: str, total: int | None = None) -> Iterator[Callable[[int, int | None], None]]:
    progress = Progress(TextColumn(what), BarColumn(), MofNCompleteColumn(), console=console, disable=json)
    with progress:
        task = progress.add_task("", total=total)

        last = 0

        def move(done: int, of: int | None) -> None:
            nonlocal last
            last = done
            if done % PROGRESS_EVERY == 0:
                progress.update(task, completed=done, total=of if of is not None else total)

        yield move
        progress.update(task, completed=last, total=last)


def _tell(json: bool, shown: dict[str, Any], text: str) -> None:
    if json:
        print_json(shown)
    else:
        console.print(text, soft_wrap=True)


def _tell_verified(json: bool, found: Verified, text: str) -> None:
    if json:
        print_json(verified_json(found))
        return
    console.print(f"{text} up to height {found.height}{from_base(found)}", soft_wrap=True)
    console.print(f"head       {found.head_digest.hex()}", soft_wrap=True)
    console.print(f"state root {found.state_root.hex()}", soft_wrap=True)


def verified_json(found: Verified) -> dict[str, Any]:
    """What `chain verify`, `import` and `verify-backup` print with --json."""
    return {
        "height": found.height,
        "head_digest": found.head_digest.hex(),
        "state_root": found.state_root.hex(),
        "transactions": found.transactions,
        "base": found.base,
    }


def from_base(found: Verified) -> str:
    """What to add about a chain whose oldest blocks are missing."""
    if found.base == 1:
        return ""
    return f", from height {found.base} on; headers prove that this follows from the genesis"
