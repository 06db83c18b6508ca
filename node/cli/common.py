"""Calls to the member's Python client, with their prompts and the output of their transactions."""

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Annotated

import typer

from node.api import Member, NotAccepted, Outcome, Question
from node.base.messages import ELSEWHERE
from node.cli.basics import (
    CommandError,
    MemberFolder,
    console,
    print_json,
    print_note,
    print_table,
    print_text,
    suggest,
)
from node.cli.ordering import stop_holding
from node.cli.verbose import is_verbose
from node.edge.rpc import AWAITS_SECOND, PENDING, OperatorError

OutsideAgreement = Annotated[
    bool,
    typer.Option(
        "--outside-agreement",
        help="Give this access outside your agreements with the recipient, so that they neither limit nor end it.",
    ),
]
Comment = Annotated[
    str, typer.Option(help="A comment for your audit trail and the second approver. Other members never see it.")
]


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
            "(for a new member, use --passphrase-file FILE)"
        ) from error
    return answer


def call_member[T](
    member: MemberFolder,
    call: Callable[[Member], Awaitable[T]],
    *,
    yes: bool = False,
    json: bool = False,
    confirm: Callable[[Question], None] | None = None,
    passphrase: Callable[[], str] = prompt_passphrase,
) -> T:
    """Run a call on the member's Python client and return its result.

    Unless `yes` is set, the user must confirm before anything is published or deleted. `confirm` replaces that prompt.
    """

    async def connect_and_call() -> T:
        ask = confirm or partial(require_confirmation, yes=yes, json=json)
        async with _client(member, ask, passphrase) as client:
            return await call(client)

    try:
        return asyncio.run(connect_and_call())
    except NotAccepted as error:
        if json:
            report(error.outcome, as_json=True)
        raise


def _client(member: MemberFolder, confirm: Callable[[Question], None], passphrase: Callable[[], str]) -> Member:
    if not member.remote:
        return Member(member.dir, confirm=confirm, say=print_note, passphrase=passphrase)
    # Imported lazily: loads the HTTP client.
    from node.api.remote import RemoteMember

    return RemoteMember(member.remote, confirm=confirm, say=print_note)


def publish(
    member: MemberFolder,
    call: Callable[[Member], Awaitable[Outcome]],
    *,
    yes: bool = False,
    json: bool,
    done: str | Callable[[Outcome], str] = "",
    gives_id: bool = False,
) -> Outcome:
    """Publish a transaction and print its outcome. Raises `NotAccepted` if the ledger rejects it.

    `done` says what happened and what comes next; it may be a function of the outcome.
    For `gives_id`, see `print_receipt`.
    """
    outcome = call_member(member, call, yes=yes, json=json)
    report(outcome, as_json=json, done=done if isinstance(done, str) else done(outcome), gives_id=gives_id)
    return outcome


def suggest_to(orgs: Collection[str], command: str, member: MemberFolder) -> str:
    """A command that the members `orgs` run, which may include the user's."""
    # This follows a transaction, so a failed query must not fail the command.
    with suppress(OperatorError):
        if call_member(member, lambda client: client.status())["org"] in orgs:
            return suggest(command)
    return suggest(command + ELSEWHERE)


def outcome_json(outcome: Outcome) -> dict[str, object]:
    """A transaction's outcome as a JSON object."""
    return {
        "transaction": outcome.transaction.hex(),
        "final": outcome.final,
        "height": outcome.height,
        "accepted": outcome.accepted,
        "code": outcome.code,
        "reason": outcome.reason,
        "notes": list(outcome.notes),
    }


def report(outcome: Outcome, *, as_json: bool, done: str = "", gives_id: bool = False) -> None:
    """Print a transaction's outcome: its notes, the summary `done`, and the receipt."""
    if as_json:
        print_json(outcome_json(outcome))
    for note in outcome.notes:
        print_note(note)
    if not as_json and outcome.code == PENDING:
        print_text(
            f"Stored at this member, and pending on the ledger. While the daemon runs, {suggest('status')} lists it."
        )
    elif not as_json and outcome.code == AWAITS_SECOND:
        print_text(
            f"{outcome.reason} They find it in the dashboard. To list what waits, run: {suggest('approval list')}"
        )
    elif not as_json:
        if done:
            print_text(done)
        print_receipt(outcome, gives_id=gives_id)


def print_receipt(outcome: Outcome, *, gives_id: bool = False) -> None:
    """With `--verbose`, print an accepted transaction's height and id.

    With `gives_id`, that id also names something new, such as a job. Scripts read it from this line, which is therefore
    always printed.
    """
    if outcome.transaction and (gives_id or is_verbose()):
        receipt = f"accepted at height {outcome.height}: transaction {outcome.transaction.hex()}"
        console.print(receipt, style="dim", soft_wrap=True)


def require_confirmation(question: Question, *, yes: bool, json: bool) -> None:
    """Show what will be published and ask for confirmation. Raises `CommandError` unless the user confirms."""
    if yes:
        return
    stop_holding()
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
