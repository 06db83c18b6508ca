"""`lepton backup` and `lepton restore`: one encrypted archive of a member."""

import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer
from rich import filesize
from rich.progress import DownloadColumn, Progress, TransferSpeedColumn

from node.app.admin.archive.checking import verify_archive
from node.app.admin.archive.contents import JOURNAL, LEDGER
from node.app.admin.archive.creation import create_archive, require_new_target
from node.app.admin.archive.next_steps import NextStep
from node.app.admin.archive.records import Defect, Summary
from node.app.admin.archive.restoration import restore_archive, run_drill
from node.app.admin.archive.rotation import rotate_archives
from node.app.admin.archive.soundness import Verdict
from node.app.folder.backups import key_files, record_backup
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder, read_settings
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.cli.basics import CommandError, Json, adapt, console, print_json, print_text, sanitize
from node.cli.common import prompt_passphrase
from node.cli.verbose import is_verbose
from node.edge.storage import read_passphrase

DEFECTS_SHOWN_MAX = 50
REMEDIES = {
    LEDGER: "After a restore, the daemon fetches the ledger from the other members, if there are any.",
    JOURNAL: f"For {JOURNAL}, see docs/permits.md#if-the-journal-is-damaged-or-lost.",
}
DEFAULT_REMEDY = "Take damaged files from an earlier backup: see docs/operations.md#if-the-member-is-damaged."
PassphraseFile = Annotated[Path | None, typer.Option(help="Read the key passphrase from this file (mode 600).")]


def add_to(lepton: typer.Typer) -> None:
    """Register `backup` and `restore`."""
    lepton.command()(backup)
    lepton.command()(restore)


def backup(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The archive to write. It must not exist yet. With --keep, a folder.")],
    keep: Annotated[
        int | None,
        typer.Option(min=1, max=10_000, help="Write a dated archive into that folder, and keep this many sound ones."),
    ] = None,
    passphrase_file: PassphraseFile = None,
    json: Json = False,
) -> None:
    """Write an encrypted archive of this member.

    The daemon can be running or stopped. The archive has the keys, settings, ledger, permits, audit trail, data sets
    and models, but not the vote log or jobs' outputs. The command lists what it lacks because it is outside the folder.

    It verifies the member first. If a file is damaged, it saves the rest, names that file, and exits with an error.

    The key passphrase encrypts the archive. By default, it comes from the same source that the daemon uses, or from a
    prompt. See docs/operations.md#back-up.

    Example: lepton backup /backups/north.backup
    """
    root: Path = context.obj.dir
    settings = read_settings(root)
    if keep is None:
        require_new_target(root, file)
    if passphrase_file is None:
        passphrase = member_passphrase(root, settings, _prompt)
    else:
        passphrase = read_passphrase(passphrase_file, None)
    deleted: list[Path] = []
    # Listed first, because the archive may lack a key that is created meanwhile.
    keys = key_files(Folder(root))
    with _working(json) as progress:
        if keep is None:
            verdict = create_archive(root, file, passphrase, progress)
        else:
            verdict, deleted = rotate_archives(root, file, keep, passphrase, progress)
    if not verdict.defects:
        record_backup(Folder(root), verdict.summary.time_ms, keys)
    _print_backup(verdict, deleted, json=json)
    if verdict.defects:
        raise CommandError(
            Message.of(
                "this member is damaged, so {file} is incomplete. Keep your earlier backups, and run: {lepton doctor}",
                file=verdict.file,
            )
        )


def restore(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="An archive from `lepton backup`.")],
    passphrase_file: PassphraseFile = None,
    check: Annotated[bool, typer.Option("--check", help="Only verify the archive, with every key and chunk.")] = False,
    drill: Annotated[
        bool, typer.Option("--drill", help="Restore and verify a copy that can never act as the member.")
    ] = False,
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
    if check + drill + (old_folder is not None or without_ledger) > 1:
        raise CommandError("use --check or --drill alone, and without --old-folder and --without-ledger")
    passphrase = partial(read_passphrase, passphrase_file, _prompt)
    if check or drill:
        with _working(json) as progress:
            if drill:
                verdict = run_drill(file, root, passphrase, progress)
            else:
                verdict = verify_archive(file, passphrase, progress)
        _print_verdict(verdict, root if drill else None, json=json)
        if verdict.defects:
            raise CommandError(f"{file} restores only in part. {_remedies(verdict.defects)}")
        return
    with _working(json) as progress:
        restored = restore_archive(file, root, passphrase, progress, old=old_folder, with_ledger=not without_ledger)
    if json:
        steps = [{"code": one.code, "text": one.text, "before_start": one.is_before_start} for one in restored.steps]
        document = {"folder": str(root), "from_old_folder": list(restored.survivors), "steps": steps}
        print_json({**_verdict_json(Verdict(file, restored.summary, restored.defects)), **document})
        return
    print_text(f"Restored {root}: {_describe(restored.summary, restored.defects)}.")
    if restored.survivors:
        print_text(f"Took {' and '.join(restored.survivors)} from {old_folder}.")
    _print_outside(restored.summary)
    if restored.defects:
        _print_defects(restored.defects)
        print_text(_remedies(restored.defects))
    _print_steps("Before you start the daemon:", [step for step in restored.steps if step.is_before_start])
    _print_steps("After you start it:", [step for step in restored.steps if not step.is_before_start])


def _print_backup(verdict: Verdict, deleted: list[Path], *, json: bool) -> None:
    size_bytes = verdict.file.stat().st_size
    if json:
        print_json({**_verdict_json(verdict), "bytes": size_bytes, "deleted": list(map(str, deleted))})
        return
    summary = verdict.summary
    contents = " ".join([summary.org, *_ledger_remarks(summary, verdict.defects)])
    print_text(f"Backed up {contents} to {verdict.file} ({filesize.decimal(size_bytes)}).")
    for path in deleted:
        print_text(f"Deleted {path}.")
    _print_outside(summary)
    print_text(
        "Only the key passphrase opens the archive. Keep a copy of it apart from both this machine and the file."
    )
    _print_defects(verdict.defects)


def _print_verdict(verdict: Verdict, copy: Path | None, *, json: bool) -> None:
    if json:
        print_json(_verdict_json(verdict))
        return
    state = "from a damaged member" if verdict.defects else "intact"
    print_text(f"{verdict.file} is {state}: {_describe(verdict.summary, verdict.defects)}.")
    if copy is not None:
        print_text(f"Restored a copy to {copy}, in which no daemon or command runs. Delete it when you are done.")
    _print_outside(verdict.summary)
    _print_defects(verdict.defects)


def _print_defects(defects: tuple[Defect, ...]) -> None:
    if defects:
        print_text("Damaged or missing:")
    for defect in defects[:DEFECTS_SHOWN_MAX]:
        print_text(_line(f"  {defect.says}"))
    if len(defects) > DEFECTS_SHOWN_MAX:
        print_text(f"  and {len(defects) - DEFECTS_SHOWN_MAX} more, which --json lists")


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

    is_main_thread = threading.current_thread() is threading.main_thread()
    catchable = (signal.SIGTERM, signal.SIGHUP) if is_main_thread else ()
    # Under `nohup`, SIGHUP must stay ignored.
    handled = [number for number in catchable if signal.getsignal(number) == signal.SIG_DFL]
    for number in handled:
        signal.signal(number, signal.default_int_handler)
    try:
        yield advance
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)
        if not is_hidden:
            display.stop()


def _describe(summary: Summary, defects: tuple[Defect, ...]) -> str:
    return _line(", ".join([f"{summary.org} as of {iso(summary.time_ms)}", *_ledger_remarks(summary, defects)]))


def _ledger_remarks(summary: Summary, defects: tuple[Defect, ...]) -> list[str]:
    if any(defect.file == LEDGER for defect in defects):
        return ["without a usable ledger"]
    return [f"at height {summary.height}"] if is_verbose() else []


def _remedies(defects: tuple[Defect, ...]) -> str:
    return " ".join(dict.fromkeys(REMEDIES.get(defect.file, DEFAULT_REMEDY) for defect in defects))


def _verdict_json(verdict: Verdict) -> dict[str, Any]:
    summary = verdict.summary
    return {
        "file": str(verdict.file),
        "org": summary.org,
        "time": iso(summary.time_ms),
        "height": summary.height,
        "release": summary.release,
        "outside": [asdict(item) for item in summary.outside],
        "damaged": [asdict(defect) for defect in verdict.defects],
    }


def _print_outside(summary: Summary) -> None:
    if summary.outside:
        print_text("Not included, because it is outside the folder:")
    for item in summary.outside:
        print_text(_line(f"  {item.place} ({item.what})"))


def _print_steps(heading: str, steps: list[NextStep]) -> None:
    print_text(f"\n{heading}")
    for step in steps:
        print_text(_line("  - " + step.text))


def _line(text: str) -> str:
    """An archive's texts must not pass for lines of the command's own."""
    return sanitize(adapt(text), keep_newlines=False)
