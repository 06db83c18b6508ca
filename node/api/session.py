"""State shared by the parts of a `Member`: the daemon connection and the caller's callbacks."""

import asyncio
import time
import warnings
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from node.api.arguments import parse_digest
from node.api.errors import InvalidArgument, NotAccepted
from node.api.shapes import DataSet
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.creation import member_passphrase
from node.app.folder.settings import Folder, Settings, read_settings, refuse_drill
from node.base.codec import encode
from node.base.findings.acceptance import require_accepted
from node.base.messages import Message, has_code, is_detail
from node.base.output_links import require_no_output_link
from node.base.read_hints import DOUBTFUL
from node.base.threads import run_in_thread as run_in_thread
from node.base.types import Digest
from node.edge.rpc import AWAITS_SECOND, PENDING, DaemonUnreachable, OperatorClient, OperatorRefusal, Outcome, topics
from node.edge.rpc.actor import caller
from node.edge.rpc.change_shapes import JobChanges

if TYPE_CHECKING:
    # Imported lazily: most calls need neither the kinds of permit nor the vault.
    from node.app.consent.lifecycle.withdrawals import Withdrawal
    from node.edge.vault import Vault


NOTICE_AFTER_S = 10.0
"""How long to wait for a block before warning the caller. A healthy network needs less than a second."""
STILL_WAITING = Message.of(
    "the transaction is not in a block yet; still waiting. To see which members are missing: {lepton doctor}"
)
_LISTED_BY = {
    "job": Message.command("job list"),
    "agreement": Message.command("agreement list"),
    "linkage": Message.command("linkage list"),
    "task": Message.command("task list"),
    "lease": Message.command("resource list"),
    "study": Message.command("study list"),
    "query": Message.command("study show"),
}


WHO_SEES = "Who sees it"

Progress = Callable[[int, int], None]
"""A callback that receives the amount of work done and the total."""


@dataclass(frozen=True, slots=True)
class Review:
    """What an approver reads before approving a study or a job."""

    title: str
    """The name of the study or job."""
    summary: tuple[tuple[str, str], ...]
    """Labels and texts: who asks, the purpose, the data, what leaves, who sees it, until when, and the main risk."""
    warnings: tuple[str, ...]
    """Only those that apply to this approval."""
    details: tuple[tuple[str, str], ...]
    """Everything else, as labels and texts. A label may be empty."""
    changes: JobChanges | None = None
    """For a job that continues one that this member approved, what has changed since."""


@dataclass(frozen=True, slots=True)
class Question:
    """A confirmation prompt for an irreversible action. `words` is the text of the prompt."""

    rows: tuple[tuple[object, ...], ...] = ()
    """The data that will be permanently visible to all members; empty if nothing is published."""
    subject: str = ""
    """What `rows` describe."""
    columns: tuple[str, ...] = ("", "")
    """The headings of `rows`."""
    words: str = "Publish this permanently to all members?"
    notes: tuple[str, ...] = ()
    """What to read before confirming. These are not published."""
    review: Review | None = None
    """For the approval of a study or a job, what to show instead of `rows` and `notes`."""
    parties: tuple[str, ...] = ()
    """The members that take part in what is published. A note names all other members, which read it too."""


def _with_readers(question: Question, note: str) -> Question:
    review = question.review
    if review is not None:
        summary = tuple((label, text + " " + note if label == WHO_SEES else text) for label, text in review.summary)
        review = replace(review, summary=summary)
    return replace(question, notes=(*question.notes, note), review=review)


def always_confirm(question: Question) -> None:
    """The default `confirm` callback, which accepts everything. It issues a Python warning for doubtful cells."""
    for note in question.notes:
        if has_code(note, DOUBTFUL):
            warn(note)


def no_progress(done: int, total: int) -> None:
    """The default `progress` callback, which does nothing."""


def progress_counter(progress: Progress, total: int) -> Callable[[int], None]:
    """Return a callback that accumulates increments and reports the running total to `progress`."""
    done = 0

    def advance(part: int) -> None:
        nonlocal done
        done += part
        progress(done, total)

    return advance


def warn(message: str) -> None:
    """The default `say` callback, which issues a Python warning for every note except details."""
    if not is_detail(message):
        warnings.warn(message, stacklevel=2)


@dataclass(frozen=True)
class Session:
    """A member's daemon connection and the caller's callbacks. `Member` documents the fields."""

    folder: Path
    ask: Callable[[Question], None]
    say: Callable[[str], None]
    passphrase: Callable[[], str] | None
    connect: Callable[[Path], OperatorClient]

    def __post_init__(self) -> None:
        refuse_drill(self.folder)

    @cached_property
    def settings(self) -> Settings:
        """The member's settings. Raises `SettingsError` if the folder is not a member's."""
        return read_settings(self.folder)

    @cached_property
    def client(self) -> OperatorClient:
        """The connection to the daemon. Raises `SettingsError` if the folder is not a member's."""
        read_settings(self.folder)
        return self.connect(self.folder)

    async def close(self) -> None:
        """Close the connection, if one was opened. A later call opens another."""
        if (client := self.__dict__.pop("client", None)) is not None:
            await client.__aexit__(None, None, None)

    def confirm(self, question: Question) -> None:
        """Ask the caller, who raises to cancel. A question that publishes also says who else will read it.

        Raises `FindingError` if one of its notes stops the act, so that no answer can take the place of an acceptance.
        """
        require_accepted(question.notes)
        if question.review is not None:
            require_accepted(question.review.warnings)
        if question.rows or question.parties:
            for note in self.readers_notes(question.parties):
                question = _with_readers(question, note)
        self.ask(question)

    def report(self, note: str) -> None:
        """Say a note before an act. Raises `FindingError` if it stops that act."""
        require_accepted([note])
        self.say(note)

    def readers_notes(self, parties: Iterable[str]) -> tuple[str, ...]:
        """A note that names the members other than this one and `parties`, if there are any."""
        # Imported lazily: most calls don't open the ledger's file.
        from node.api.membership.readers import readers_notes

        return readers_notes(self.folder, parties)

    def full_name(self, name: str) -> str:
        """Qualify a name as `owner/name`, with this member as the default owner."""
        return name if "/" in name else f"{self.settings.org}/{name}"

    def find_file(self, path: Path) -> Path:
        """Resolve a path against the working directory, then the member's folder. Raises `InvalidArgument`."""
        for candidate in (path, self.folder / path):
            require_no_output_link(candidate)
            if candidate.exists():
                return candidate
        where = "" if path.is_absolute() else " in the working directory or the member's folder"
        raise InvalidArgument(Message.of("cannot read {path}: there is no such file{where}", path=path, where=where))

    async def submit(self, contract: str, method: str, call: Any) -> Outcome:
        """Submit a contract call and wait for its block. Raises `NotAccepted` or another `OperatorError`."""
        return await self.send(contract, method, encode(call))

    async def send(self, contract: str, method: str, payload: bytes) -> Outcome:
        """Like `submit`, for an encoded call. A withdrawal of consent succeeds without the ledger or the daemon."""
        try:
            outcome = await warn_if_slow(self.client.submit(contract, method, payload), self.say)
        except DaemonUnreachable:
            # Imported lazily: loads every kind of permit.
            from node.app.consent.lifecycle.withdrawals import withdrawal_of

            folder, withdrawal = Folder(self.folder), withdrawal_of(contract, method, payload)
            if withdrawal is None or not (folder.genesis.exists() or folder.ledger.exists()):
                raise
            has_effect, is_request_to_finish = self._consult_ledger_file(withdrawal)
            if is_request_to_finish:
                raise
            notes = (*withdrawal.pending_notes(has_effect=has_effect), *self._missed_permits(withdrawal))
            await self.store_withdrawal(withdrawal)
            outcome = Outcome(b"", False, 0, False, PENDING, "", notes)
        return outcome if outcome.code == PENDING else accepted(outcome)

    async def store_withdrawal(self, withdrawal: "Withdrawal", *, has_stop: bool = False) -> None:
        """Put a withdrawal into force without the daemon, and then record it. Raises `OSError`.

        `has_stop` says that the caller has just written the stop, so that it is not repeated.
        """
        # Imported lazily: they load every contract.
        from node.app.consent.lifecycle.audit_facts import Facts
        from node.app.consent.lifecycle.decisions import drop_taken_back
        from node.app.consent.lifecycle.stored_stops import withdraw
        from node.app.folder.first_approvals import FirstApprovals
        from node.app.folder.stored_ledger import stored_ledger
        from node.ledger.memory import MemoryState

        folder, org = Folder(self.folder), self.settings.org_id
        with ExitStack() as stack:
            try:
                state = stack.enter_context(stored_ledger(folder))
            except OSError:
                state = MemoryState()
            withdraw(folder, org, state, withdrawal, repeats=not has_stop)
            drop_taken_back(FirstApprovals(folder), withdrawal)
            event, fields = Facts(org, folder, state).call(withdrawal.contract, withdrawal.method, withdrawal.payload)
        await self.record(event, **fields, note="stored for the daemon to send")

    async def record(self, event: str, **fields: Any) -> None:
        """Add what the caller did to the audit trail, if that can be written."""
        await run_in_thread(partial(AuditTrail(Folder(self.folder)).record, event, actor=caller(), **fields))

    async def require_record(self, event: str, **fields: Any) -> None:
        """Like `record`, before data leaves Lepton's control. Raises `TrailUnwritable`."""
        await run_in_thread(partial(AuditTrail(Folder(self.folder)).require, event, actor=caller(), **fields))

    def _missed_permits(self, withdrawal: "Withdrawal") -> tuple[str, ...]:
        """The daemon's warning for a withdrawal that ends no permit."""
        # Imported lazily: they load every contract.
        from node.app.consent.entries.shown import Shown
        from node.app.consent.lifecycle.overview import MALFORMED
        from node.app.consent.lifecycle.store import journal_of
        from node.app.consent.lifecycle.withdrawals import missed_permits
        from node.app.folder.stored_ledger import stored_ledger

        folder = Folder(self.folder)
        with suppress(OSError, *MALFORMED), stored_ledger(folder) as state:
            shown = Shown(self.settings.org_id, state, journal_of(folder).read())
            return missed_permits(shown, withdrawal, time.time_ns() // 1_000_000)
        return ()

    def _consult_ledger_file(self, withdrawal: "Withdrawal") -> tuple[bool, bool]:
        """Whether the call takes anything back, and whether it only asks a job to finish, by the stored ledger."""
        # Imported lazily: they load every contract.
        from node.app.consent.lifecycle.pending import PendingState
        from node.app.consent.lifecycle.store import journal_of
        from node.app.consent.lifecycle.withdrawals import WithdrawalFiles
        from node.edge.storage import SqliteReader

        folder = Folder(self.folder)
        with suppress(OSError), closing(SqliteReader(folder.ledger, frozen=True)) as state:
            pending = PendingState(self.settings.org_id, Digest(bytes(32)), state, WithdrawalFiles(folder))
            return pending.has_effect(withdrawal), pending.is_request_to_finish(withdrawal, journal_of(folder).read())
        return False, False

    async def lookup[T](self, topic: topics.Topic[list[T]], **arguments: Any) -> list[T]:
        """Query the daemon or, if that is unreachable, the ledger's file, which must then have exactly one match."""
        try:
            return await self.client.query(topic, **arguments)
        except DaemonUnreachable as error:
            # Imported lazily: the package loads every ledger query.
            from node.app.consent.lifecycle.seen_terms import stored_ids
            from node.app.daemon.queries import QUERIES, read
            from node.edge.storage import SqliteReader

            queries = {**QUERIES, **topics.IDS.bind(partial(stored_ids, Folder(self.folder)))}
            with (
                suppress(OSError, OperatorRefusal),
                closing(SqliteReader(Folder(self.folder).ledger, frozen=True)) as state,
            ):
                matches: list[T] = read(topic.name, state, arguments, queries)
                if len(matches) == 1:
                    return matches
            advice = "Nothing was stored, because its copy of the ledger has no single match. Check the name or id"
            error.args = (str(error) + f"\n{advice}, or give the full id.",)
            raise

    async def require_members(self, orgs: Iterable[str]) -> list[str]:
        """Return the voting members. Raises `InvalidArgument` unless all of `orgs` are among them."""
        members = [entry["org"] for entry in (await self.client.query(topics.MEMBERSHIP))["members"] if entry["votes"]]
        if unknown := sorted(set(orgs) - set(members)):
            raise InvalidArgument(
                Message.of(
                    "{org} is not a member of this network; its members are {members}",
                    org=unknown[0],
                    members=", ".join(members),
                )
            )
        return members

    async def data_set(self, name: str) -> DataSet:
        """Return a registered data set. Raises `InvalidArgument` if it isn't registered."""
        for data_set in await self.lookup(topics.SHARING, data=self.full_name(name)):
            return data_set
        raise InvalidArgument(
            Message.of("the ledger has no data set {data}; to list them: {lepton data list}", data=self.full_name(name))
        )

    async def vault(self) -> "Vault":
        """Open this member's vault. Raises `SettingsError` or `FileError`."""
        from node.app.folder.vaults import open_vault

        # Prompt in the caller's thread, where Ctrl-C can interrupt it.
        passphrase = member_passphrase(self.folder, self.settings, self.passphrase)
        return await run_in_thread(lambda: open_vault(self.folder, lambda: passphrase))

    async def find(self, what: str, text: str) -> Digest:
        """Resolve an id prefix of the kind `what`. Raises `InvalidArgument` unless exactly one id matches."""
        if len(text) == 64:
            return parse_digest(text, what)
        matches = await self.lookup(topics.IDS, kind=what, begin=text)
        if len(matches) != 1:
            plural = f"{what[:-1]}ies" if what.endswith("y") else f"{what}s"
            problem = Message.of("no {what} begins", what=what)
            if matches:
                problem = Message.of("{count} {plural} begin", count=len(matches), plural=plural)
            raise InvalidArgument(
                Message.of(
                    "{problem} with {text!r}; to list them: {listed_by}",
                    problem=problem,
                    text=text,
                    listed_by=_LISTED_BY[what],
                )
            )
        return parse_digest(matches[0], what)


def accepted(outcome: Outcome) -> Outcome:
    """Return the outcome of an accepted transaction or of a first approval; otherwise raise `NotAccepted`."""
    if not (outcome.final and outcome.accepted) and outcome.code != AWAITS_SECOND:
        raise NotAccepted(outcome)
    return outcome


async def warn_if_slow[T](outcome: Awaitable[T], say: Callable[[str], None], after_s: float = NOTICE_AFTER_S) -> T:
    """Await a transaction's outcome, and warn through `say` if it takes longer than `after_s`."""
    notice = asyncio.get_running_loop().call_later(after_s, lambda: say(STILL_WAITING))
    try:
        return await outcome
    finally:
        notice.cancel()
