"""`lepton backup` and `lepton restore`: one encrypted archive of a member."""

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.progress import DownloadColumn, Progress, TransferSpeedColumn

from node.api.training.files import format_bytes
from node.app.admin.archive.creation import create_archive, require_new_target
from node.app.admin.archive.next_steps import NextStep
from node.app.admin.archive.records import Summary
from node.app.admin.archive.restoration import restore_archive, verify_archive
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import read_settings
from node.cli.basics import CommandError, Json, console, print_json, print_text, sanitize
from node.cli.common import prompt_passphrase
from node.common.timestamps import iso
from node.edge.storage import read_passphrase

PassphraseFile = Annotated[Path | None, typer.Option(help="Read the key passphrase from this file (mode 600).")]


def add_to(lepton: typer.Typer) -> None:
    """Register `backup` and `restore`."""
    lepton.command()(backup)
    lepton.command()(restore)


def backup(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The archive to write. It must not exist yet.")],
    passphrase_file: PassphraseFile = None,
    json: Json = False,
) -> None:
    """Write an encrypted archive of this member.

    The daemon can be running or stopped. The archive has the keys, settings, ledger, permits, audit trail, data sets
    and models, but not the vote log or jobs' outputs. The command lists what it lacks because it is outside the folder.

    The key passphrase encrypts the archive. By default, it comes from the same source that the daemon uses, or from a
    prompt. See docs/operations.md#back-up.

    Example: lepton backup /backups/north.backup
    """
    root: Path = context.obj.dir
    settings = read_settings(root)
    require_new_target(root, file)
    if passphrase_file is None:
        passphrase = member_passphrase(root, settings, _prompt)
    else:
        passphrase = read_passphrase(passphrase_file, None)
    with _working(json) as progress:
        summary = create_archive(root, file, passphrase, progress)
    size_bytes = file.stat().st_size
    if json:
        print_json({**_summary_json(file, summary), "bytes": size_bytes})
        return
    print_text(f"Backed up {summary.org} at height {summary.height} to {file} ({format_bytes(size_bytes)}).")
    _print_outside(summary)
    print_text(
        "Only the key passphrase opens the archive. Keep a copy of it apart from both this machine and the file."
    )


def restore(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="An archive from `lepton backup`.")],
    passphrase_file: PassphraseFile = None,
    check: Annotated[bool, typer.Option("--check", help="Only verify the archive, and write nothing.")] = False,
    old_folder: Annotated[
        Path | None,
        typer.Option(help="Take the newer permits.sqlite and audit/ from this folder, if either has survived."),
    ] = None,
    without_ledger: Annotated[
        bool, typer.Option("--without-ledger", help="Leave out the ledger, to import or sync another.")
    ] = False,
    json: Json = False,
) -> None:
    """Recreate a member's folder from a backup archive.

    The folder must be missing or empty, and stays so unless the whole archive is intact. You need the key passphrase
    from the time of the backup. The command then lists what to do before and after you start the daemon.

    **The old daemon must never run again.** See docs/operations.md#restore.

    Example: lepton restore /backups/north.backup
    """
    root: Path = context.obj.dir
    if check and (old_folder is not None or without_ledger):
        raise CommandError("--check writes nothing, so it takes neither --old-folder nor --without-ledger")
    passphrase = partial(read_passphrase, passphrase_file, _prompt)
    if check:
        with _working(json) as progress:
            summary = verify_archive(file, passphrase, progress)
        if json:
            print_json(_summary_json(file, summary))
            return
        print_text(f"{file} is intact: {_describe(summary)}.")
        _print_outside(summary)
        return
    with _working(json) as progress:
        restored = restore_archive(file, root, passphrase, progress, old=old_folder, with_ledger=not without_ledger)
    if json:
        steps = [{"code": one.code, "text": one.text, "before_start": one.is_before_start} for one in restored.steps]
        document = {"folder": str(root), "from_old_folder": list(restored.survivors), "steps": steps}
        print_json({**_summary_json(file, restored.summary), **document})
        return
    print_text(f"Restored {root}: {_describe(restored.summary)}.")
    if restored.survivors:
        print_text(f"Took {' and '.join(restored.survivors)} from {old_folder}.")
    _print_outside(restored.summary)
    _print_steps("Before you start the daemon:", [step for step in restored.steps if step.is_before_start])
    _print_steps("After you start it:", [step for step in restored.steps if not step.is_before_start])


def _prompt() -> str:
    if not sys.stdin.isatty():
        raise CommandError("there is no terminal to ask for the key passphrase: add --passphrase-file FILE")
    return prompt_passphrase()


@contextmanager
def _working(json: bool) -> Iterator[Callable[[int], None]]:
    """Show progress on a terminal, and let SIGTERM and SIGHUP clean up as Ctrl-C does."""
    is_hidden = json or not console.is_terminal
    display = Progress(DownloadColumn(), TransferSpeedColumn(), console=console, transient=True)
    task = display.add_task("", total=None)

    def advance(size_bytes: int) -> None:
        if not is_hidden:
            # Started late, because it would overwrite the prompt.
            display.start()
            display.advance(task, size_bytes)

    # Under `nohup`, SIGHUP must stay ignored.
    handled = [number for number in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(number) == signal.SIG_DFL]
    for number in handled:
        signal.signal(number, signal.default_int_handler)
    try:
        yield advance
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)
        if not is_hidden:
            display.stop()


def _describe(summary: Summary) -> str:
    return _line(f"{summary.org} as of {iso(summary.time_ms)}, at height {summary.height}")


def _summary_json(file: Path, summary: Summary) -> dict[str, Any]:
    return {
        "file": str(file),
        "org": summary.org,
        "time": iso(summary.time_ms),
        "height": summary.height,
        "release": summary.release,
        "outside": [asdict(item) for item in summary.outside],
    }


def _print_outside(summary: Summary) -> None:
    if summary.outside:
        print_text("Not included, because it is outside the folder:")
    for item in summary.outside:
        print_text(_line(f"  {item.place} ({item.what})"))


def _print_steps(heading: str, steps: list[NextStep]) -> None:
    print_text(f"\n{heading}")
    for step in steps:
        print_text(_line(f"  - {step.text}"))


def _line(text: str) -> str:
    """An archive's texts must not pass for lines of the command's own."""
    return sanitize(text, keep_newlines=False)
