"""What the commands share: calls to the daemon, and output for people and programs."""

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
from rich.console import Console
from rich.markup import escape
from rich.table import Table

from node.api import LISTED_MAX, Member, NotAccepted, Outcome, Question
from node.base.atomic_files import PRIVATE, draft_of
from node.base.errors import ExplainedError
from node.ledger.contracts.contract import is_text

T = TypeVar("T")

console = Console()
if not console.is_terminal:
    # A pipe has no width. Rich would assume 80 columns, which break a digest into two lines.
    console = Console(width=120)

WHOLE_CHARACTERS_MAX = 48
"""The first column of a table is not wrapped up to this width; beyond it no room is left for the other columns."""

INTEGER_MAX = (1 << 63) - 1
"""The largest integer that the ledger and the database can store."""

answered: ContextVar[bool] = ContextVar("answered", default=False)
"""Whether the command has printed its JSON document. An error after that goes to standard error alone."""

Yes = Annotated[bool, typer.Option("--yes", help="Publish without asking for confirmation.")]
Json = Annotated[bool, typer.Option("--json", help="Print JSON instead of text.")]


class CommandError(ExplainedError):
    """The input of a command cannot be used; the message says what to do."""


@dataclass(frozen=True, slots=True)
class MemberFolder:
    """The member that a command works on."""

    dir: Path


def prompt_passphrase() -> str:
    """Ask at the terminal, without echo. Raises `CommandError` if there is no terminal."""
    return _prompt("Passphrase of this member's keys", twice=False)


def prompt_new_passphrase() -> str:
    """Ask twice at the terminal. Raises `CommandError` if there is no terminal."""
    return _prompt("New passphrase for this member's keys", twice=True)


def prompt_old_passphrase() -> str:
    """Ask for the passphrase that the keys had before. Raises `CommandError` if there is no terminal."""
    return _prompt("Old passphrase of this member's keys", twice=False)


def _prompt(words: str, *, twice: bool) -> str:
    try:
        # On standard error, because standard output may go to a program or a file.
        with interruptible():
            answer: str = typer.prompt(words, hide_input=True, confirmation_prompt=twice, err=True)
    except typer.Abort as error:
        if sys.stdin.isatty():
            raise
        raise CommandError(
            "no passphrase was given: type it at a terminal, or put it into a file and name that file in node.toml: "
            'passphrase_file = "FILE" (for lepton init: --passphrase-file FILE)'
        ) from error
    return answer


def ask(
    member: MemberFolder, question: Callable[[Member], Awaitable[T]], *, yes: bool = False, json: bool = False
) -> T:
    """What the Python client answers. Before it publishes or deletes anything, the user is asked, unless `yes`."""

    async def connected() -> T:
        confirm = partial(consent, yes=yes, json=json)
        async with Member(member.dir, confirm=confirm, say=say, passphrase=prompt_passphrase) as found:
            return await question(found)

    try:
        return asyncio.run(connected())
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
    outcome = ask(member, call, yes=yes, json=json)
    report(outcome, as_json=json, done=done if isinstance(done, str) else done(outcome))
    return outcome


def say(words: str) -> None:
    """Tell the user on standard error, where it is in no program's way."""
    typer.echo(f"note: {legible(words, lines=False)}", err=True)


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
        say(note)
    if not as_json:
        if done:
            console.print(legible(done), markup=False, highlight=False, soft_wrap=True)
        # Scripts read the id from this line.
        receipt = f"accepted at height {outcome.height}: transaction {outcome.transaction.hex()}"
        console.print(receipt, style="dim", highlight=False, soft_wrap=True)


def write_out(path: Path, text: str, *, private: bool = False) -> None:
    """Write a file completely or not at all, so that a full disk keeps the old one. Raises `OSError`.

    `private` files, such as those with data about single persons, can be read by their owner alone.
    """
    if path.is_symlink() or (path.exists() and not path.is_file()):
        # Devices such as /dev/stdout must not be replaced by a file.
        path.write_text(text)
        return
    with draft_of(path, mode=PRIVATE if private else 0o666) as file:
        file.write(text.encode())
        file.flush()
        os.fsync(file.fileno())


def print_json(value: Any) -> None:
    """Print a JSON document to standard output."""
    answered.set(True)
    typer.echo(json.dumps(value, indent=2))


def print_table(title: str, columns: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print a table."""
    # Other members choose names and values: they must not be read as markup or as control codes of the terminal.
    table = Table(title=escape(legible(title)), title_justify="left", show_header=any(columns))
    texts = [["" if cell is None else legible(str(cell)) for cell in row] for row in rows]
    for at, column in enumerate(columns):
        # Users copy the first column into the next command, so it stays on one line; the others are wrapped.
        is_whole = at == 0 and max((len(row[0]) for row in texts), default=0) <= WHOLE_CHARACTERS_MAX
        table.add_column(escape(column), overflow="fold", no_wrap=is_whole)
    for row in texts:
        table.add_row(*(escape(text) for text in row))
    console.print(table)


def legible(text: str, *, lines: bool = True) -> str:
    """Replace each character that the ledger does not allow in text, as refused transactions may contain any.

    Without `lines`, line breaks are replaced too: text after one would look like the command's own output.
    """
    return "".join(one if is_text(one, 1, lines=lines) else "\N{REPLACEMENT CHARACTER}" for one in text)


def progress_lines(status: Mapping[str, Any]) -> list[str]:
    """The latest progress message of each member that works on the training round, made safe to print."""
    return [legible(f"{org}: {said}", lines=False) for org, said in sorted(status["progress"].items())]


def consent(question: Question, *, yes: bool, json: bool) -> None:
    """Show what is about to be done and ask for confirmation. Raises `CommandError` without it."""
    if yes:
        return
    if question.rows:
        if not json:
            about = question.subject and f": {question.subject}"
            print_table(f"what every member will see, for ever{about}", question.columns, question.rows)
        if not console.is_terminal:
            raise CommandError("nothing was published: there is no terminal to ask for confirmation; add --yes")
    with interruptible():
        agreed = typer.confirm(question.words, err=json)
    if not agreed:
        raise CommandError("nothing was published" if question.rows else "nothing was done")


@contextmanager
def interruptible() -> Iterator[None]:
    """Let Ctrl-C end a question at once: asyncio would only note it until the question is answered."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def say_more(found: Sequence[Any], one: str) -> None:
    """Say below a list of the maximal length that there may be more; `one` is the command that shows an older entry."""
    if len(found) >= LISTED_MAX:
        console.print(f"Only the newest {LISTED_MAX} are listed; to see an older one: {one}")
