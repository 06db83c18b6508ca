"""What every command needs, without a client: shared options, errors, and text and JSON output."""

import codecs
import io
import json
import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.table import Table

from node.app.text.member_lists import LISTED_MAX, activity_groups, some_of
from node.app.text.terminal import plain_console
from node.base.atomic_files import PRIVATE, atomic_write
from node.base.errors import ExplainedError
from node.base.messages import Message, as_note, is_detail
from node.base.text import is_text
from node.cli.ordering import after_result
from node.cli.suggestions import Suggestions
from node.cli.verbose import is_verbose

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

suggestions: ContextVar[Suggestions] = ContextVar("suggestions")
"""Set once the global options are known."""

Yes = Annotated[bool, typer.Option("--yes", help="Publish without asking for confirmation.")]
WithDerived = Annotated[
    bool,
    typer.Option(
        "--with-derived", help="Also end all jobs, studies and grants with the same members on derived data sets."
    ),
]
Accept = Annotated[
    list[str] | None,
    typer.Option(
        "--accept",
        metavar="CODE[:COLUMN]",
        help="Go on despite this finding, which --yes does not accept. May be repeated. See docs/findings.md.",
    ),
]
Json = Annotated[bool, typer.Option("--json", help="Print JSON instead of text.")]


class CommandError(ExplainedError):
    """A command cannot proceed. The message is shown to the user."""


@dataclass(frozen=True, slots=True)
class MemberFolder:
    """The member that a command works on."""

    dir: Path
    """With `remote`, a folder that does not exist."""
    remote: str = ""
    """The address of its server, if it is on another machine."""


def accept_any_text() -> None:
    """Escape the characters that the output's encoding lacks. On Windows, that of a pipe is a code page."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and codecs.lookup(stream.encoding).name != "utf-8":
            stream.reconfigure(errors="backslashreplace")


def is_interactive() -> bool:
    """Whether a person can read a question and answer it."""
    return sys.stdin.isatty() and sys.stdout.isatty()


def adapt(message: str) -> str:
    """A message with its commands as this user would type them. Call it before anything that gives plain text."""
    return suggestions.get(Suggestions()).adapt(message)


def suggest(command: str) -> str:
    """A command such as `job watch`, as this user would type it. For an error or JSON, use `Message.of`."""
    return adapt(Message.command(command))


def suggest_data() -> str:
    """The option with which this user names its data in an approval."""
    return adapt(Message.of("{--data FILE}"))


def print_note(message: str) -> None:
    """Print a note to standard error, so that it does not mix with output that scripts parse."""
    if is_detail(message) and not is_verbose():
        return
    note = sanitize(adapt(as_note(message)), keep_newlines=False)
    after_result(lambda: typer.echo(note, err=True))


def print_notes(notes: Iterable[str]) -> None:
    """Print notes on how a file was read to standard error."""
    for note in notes:
        print_note(note)


def write_out(path: Path, text: str, *, private: bool = False) -> None:
    """Write a file atomically, so that a full disk leaves the old version intact. Raises `OSError`.

    A `private` file, such as one with personal data, is readable only by its owner.
    """
    if path.is_symlink() or (path.exists() and not path.is_file()):
        # Devices such as /dev/stdout must not be replaced by a file.
        path.write_text(text, "utf-8")
        return
    with atomic_write(path, mode=PRIVATE if private else 0o666) as file:
        file.write(text.encode())
        file.flush()
        os.fsync(file.fileno())


def print_text(text: str) -> None:
    """Print a message verbatim and unwrapped, so that the ids and commands in it can be copied."""
    console.print(sanitize(adapt(text)), soft_wrap=True)


def print_json(value: Any) -> None:
    """Print a JSON document to standard output."""
    json_printed.set(True)
    typer.echo(json.dumps(value, indent=2))


def error_code(error: BaseException) -> str:
    """The `code` of an expected error in JSON output."""
    return error.message.code if isinstance(error, ExplainedError) else "os-error"


def stopped_here(on_ledger: str) -> str:
    """The state to display for something that this member has stopped in its journal, with what the ledger shows."""
    return f"stopped here ({on_ledger} on the ledger)"


def print_table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table, replacing control characters in its text."""
    # Other members choose names and values: they must not be interpreted as terminal control codes.
    table = Table(title=sanitize(title), title_justify="left", show_header=any(columns))
    texts = [["" if cell is None else sanitize(adapt(str(cell))) for cell in row] for row in rows]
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
    """Return the members' latest progress messages for the current training round, safe to print."""
    groups = activity_groups(status["progress"])
    lines = [sanitize(f"{some_of(orgs)}: {message}", keep_newlines=False) for orgs, message in groups[:LISTED_MAX]]
    if omitted := sum(len(orgs) for orgs, _ in groups[LISTED_MAX:]):
        lines.append(f"and {omitted} more")
    return lines
