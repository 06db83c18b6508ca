"""Helpers shared by all commands: client calls, prompts, and text and JSON output."""

import asyncio
import json
import os
import signal
import sys
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Any, TypeVar

import typer
from rich.table import Table

from node.api import LISTED_MAX, Member, NotAccepted, Outcome, Question
from node.app.common.terminal import plain_console
from node.app.folder.withdrawals import PENDING
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.errors import ExplainedError
from node.ledger.contracts.contract import is_text

T = TypeVar("T")

console = plain_console()
if not console.is_terminal:
    # A pipe has no width. Rich would assume 80 columns and wrap digests.
    console = plain_console(width=120)

UNWRAPPED_WIDTH_MAX = 48
"""The widest first column that a table leaves unwrapped. A wider one would squeeze out the other columns."""

INTEGER_MAX = (1 << 63) - 1
"""The largest integer that the ledger and the database can store."""

json_printed: ContextVar[bool] = ContextVar("answered", default=False)
"""Whether the command has printed its JSON document. A later error goes only to standard error."""

Yes = Annotated[bool, typer.Option("--yes", help="Publish without asking for confirmation.")]
Json = Annotated[bool, typer.Option("--json", help="Print JSON instead of text.")]


class CommandError(ExplainedError):
    """A command cannot proceed. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class MemberFolder:
    """The member that a command works on."""

    dir: Path


def prompt_passphrase() -> str:
    """Prompt for the passphrase without echo. Raises `CommandError` if there is no terminal."""
    return _prompt("Key passphrase", twice=False)


def prompt_new_passphrase() -> str:
    """Prompt for a new passphrase twice. Raises `CommandError` if there is no terminal."""
    return _prompt("New key passphrase", twice=True)


def prompt_old_passphrase() -> str:
    """Prompt for the previous passphrase. Raises `CommandError` if there is no terminal."""
    return _prompt("Old key passphrase", twice=False)


def _prompt(label: str, *, twice: bool) -> str:
    try:
        # On standard error, because standard output may go to a program or a file.
        with interruptible():
            answer: str = typer.prompt(label, hide_input=True, confirmation_prompt=twice, err=True)
    except typer.Abort as error:
        if sys.stdin.isatty():
            raise
        raise CommandError(
            'no passphrase was given: run this command in a terminal, or set passphrase_file = "FILE" in node.toml '
            "(for lepton init, use --passphrase-file FILE)"
        ) from error
    return answer


def call_member(
    member: MemberFolder, call: Callable[[Member], Awaitable[T]], *, yes: bool = False, json: bool = False
) -> T:
    """Run a call on the member's Python client and return its result.

    Unless `yes` is set, the user must confirm before anything is published or deleted.
    """

    async def connect_and_call() -> T:
        confirm = partial(require_confirmation, yes=yes, json=json)
        async with Member(member.dir, confirm=confirm, say=print_note, passphrase=prompt_passphrase) as client:
            return await call(client)

    try:
        return asyncio.run(connect_and_call())
    except NotAccepted as error:
        if json:
            report(error.outcome, as_json=True)
        raise


def publish(
    member: MemberFolder,
    call: Callable[[Member], Awaitable[Outcome]],
    *,
    yes: bool = False,
    json: bool,
    done: str | Callable[[Outcome], str] = "",
) -> Outcome:
    """Publish a transaction and print its outcome. Raises `NotAccepted` if the ledger rejects it.

    `done` says what happened and what comes next; it may be a function of the outcome.
    """
    outcome = call_member(member, call, yes=yes, json=json)
    report(outcome, as_json=json, done=done if isinstance(done, str) else done(outcome))
    return outcome


def print_note(message: str) -> None:
    """Print a note to standard error, so that it does not mix with output that scripts parse."""
    typer.echo(f"note: {sanitize(message, keep_newlines=False)}", err=True)


def report(outcome: Outcome, *, as_json: bool, done: str = "") -> None:
    """Print a transaction's outcome, after the summary `done`."""
    if as_json:
        print_json(
            {
                "transaction": outcome.transaction.hex(),
                "final": outcome.final,
                "height": outcome.height,
                "accepted": outcome.accepted,
                "code": outcome.code,
                "reason": outcome.reason,
                "notes": list(outcome.notes),
            }
        )
    for note in outcome.notes:
        print_note(note)
    if not as_json and outcome.code == PENDING:
        print_text("Stopped at this member. Pending on the ledger; to follow it, run: lepton status")
    elif not as_json:
        if done:
            print_text(done)
        # Scripts read the id from this line.
        receipt = f"accepted at height {outcome.height}: transaction {outcome.transaction.hex()}"
        console.print(receipt, style="dim", soft_wrap=True)


def write_out(path: Path, text: str, *, private: bool = False) -> None:
    """Write a file atomically, so that a full disk leaves the old version intact. Raises `OSError`.

    A `private` file, such as one with personal data, is readable only by its owner.
    """
    if path.is_symlink() or (path.exists() and not path.is_file()):
        # Devices such as /dev/stdout must not be replaced by a file.
        path.write_text(text)
        return
    with atomic_write(path, mode=PRIVATE if private else 0o666) as file:
        file.write(text.encode())
        file.flush()
        os.fsync(file.fileno())


def print_text(text: str) -> None:
    """Print a message verbatim and unwrapped, so that the ids and commands in it can be copied."""
    console.print(sanitize(text), soft_wrap=True)


def print_json(value: Any) -> None:
    """Print a JSON document to standard output."""
    json_printed.set(True)
    typer.echo(json.dumps(value, indent=2))


def print_table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table, replacing control characters in its text."""
    # Other members choose names and values: they must not be interpreted as terminal control codes.
    table = Table(title=sanitize(title), title_justify="left", show_header=any(columns))
    texts = [["" if cell is None else sanitize(str(cell)) for cell in row] for row in rows]
    for index, column in enumerate(columns):
        # Users copy the first column into the next command, so it stays on one line; the others are wrapped.
        no_wrap = index == 0 and max((len(row[0]) for row in texts), default=0) <= UNWRAPPED_WIDTH_MAX
        table.add_column(sanitize(column), overflow="fold", no_wrap=no_wrap)
    for row in texts:
        table.add_row(*row)
    console.print(table)


def sanitize(text: str, *, keep_newlines: bool = True) -> str:
    """Replace the characters that the ledger forbids in text, such as terminal control codes.

    Rejected transactions may contain any character. With `keep_newlines=False`, line breaks are replaced too, because
    text after one could pass for the command's own output.
    """
    return "".join(char if is_text(char, 1, lines=keep_newlines) else "\N{REPLACEMENT CHARACTER}" for char in text)


def progress_lines(status: Mapping[str, Any]) -> list[str]:
    """Return each member's latest progress message for the current training round, safe to print."""
    return [sanitize(f"{org}: {message}", keep_newlines=False) for org, message in sorted(status["progress"].items())]


def require_confirmation(question: Question, *, yes: bool, json: bool) -> None:
    """Show what will be published and ask for confirmation. Raises `CommandError` unless the user confirms."""
    if yes:
        return
    for note in question.notes:
        print_note(note)
    if question.rows:
        if not json:
            suffix = question.subject and f": {question.subject}"
            print_table(f"Permanently visible to all members{suffix}", question.columns, question.rows)
        if not console.is_terminal:
            raise CommandError("nothing was published: there is no terminal to ask for confirmation; add --yes")
    with interruptible():
        agreed = typer.confirm(question.words, err=json)
    if not agreed:
        raise CommandError("cancelled; nothing was published" if question.rows else "cancelled; nothing was changed")


@contextmanager
def interruptible() -> Iterator[None]:
    """Let Ctrl-C interrupt a prompt. Under asyncio it would take effect only after the prompt is answered."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous)


def print_truncation_hint(entries: Sequence[Any], command: str) -> None:
    """Print a hint below a list that may be truncated. `command` shows an older entry."""
    if len(entries) >= LISTED_MAX:
        print_text(f"Showing the newest {LISTED_MAX} only. To see an older entry, run: {command}")
