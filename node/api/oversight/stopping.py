"""What every way of taking consent back has in common: the further stops, and the notes on what remains.

The end of a member's access to a data set follows its rows: it ends all of that member's grants for the data set, its
copies and its descendants. Other stops end only their own permit, unless `with_derived` extends them.
"""

import asyncio
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Final

from node.api.errors import InvalidArgument, NotAccepted
from node.api.oversight import stop_notes
from node.api.oversight.permit_confirmation import trail_fields
from node.api.oversight.permit_notes import reach_of, remaining_access
from node.api.oversight.permit_text import one_line
from node.api.session import Session, run_in_thread
from node.app.consent.datasets.whereabouts import Whereabouts, whereabouts
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.further_stops import (
    access_of,
    all_uses,
    derived_permits,
    following_permits,
    grants_with_keys,
)
from node.app.consent.lifecycle.overview import MALFORMED, never_permitted
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.stored_stops import withdraw
from node.app.consent.lifecycle.taking_back import withdrawal_for
from node.app.consent.lifecycle.withdrawals import ENDS_NOTHING, Withdrawal, WithdrawalFiles, stops_of
from node.app.folder.first_approvals import FirstApprovals
from node.app.folder.reserve import using_reserve
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import has_blocks, stored_ledger
from node.app.folder.vaults import own_records, write_private
from node.base.codec import decode, encode
from node.base.messages import Message, edited, has_code
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Kind, Name, Permit, Stop, gate
from node.edge.rpc import PENDING, OperatorError, Outcome
from node.edge.rpc.actor import caller
from node.edge.vault.records import Records
from node.ledger.apply import members_at_head
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from node.ledger.memory import MemoryState
from node.ledger.state import Readable

DELIVERY_WAIT_S: Final = 5.0
POLL_S: Final = 0.1

_Finder = Callable[[Shown, Permit, Whereabouts], Iterable[Permit]]


@contextmanager
def shown_to(session: Session) -> Iterator[Shown]:
    """The journal, and the ledger with this member's pending withdrawals. An unreadable ledger is empty. Blocks."""
    folder = Folder(session.folder)
    org = session.settings.org_id
    with ExitStack() as stack:
        state: Readable = MemoryState()
        with suppress(OSError, *MALFORMED):
            committed = stack.enter_context(stored_ledger(folder))
            state = PendingState(org, Digest(bytes(32)), committed, WithdrawalFiles(folder))
        yield Shown(org, state, journal_of(folder).read(), own_records(folder, org))


def locate(session: Session, data_sets: Collection[str]) -> Whereabouts:
    """Where the rows of these data sets are, which are named `owner/name`. Blocks."""
    with shown_to(session) as shown:
        return whereabouts(Folder(session.folder), shown, data_sets)


def former_holder_notes(session: Session, holder: OrgId) -> list[str]:
    """A warning if a released replica is at a former member, as after a refounding. Blocks."""
    with suppress(OSError, *MALFORMED), stored_ledger(Folder(session.folder)) as state:
        if has_blocks(state) and holder not in members_at_head(state).keys:
            return [stop_notes.former_holder(holder)]
    return []


async def take_back(session: Session, contract: str, method: str, call: object, *, with_derived: bool) -> Outcome:
    """Submit a withdrawal, and treat the permits that it ends as `permits.stop` does. Raises `NotAccepted`."""
    async with using_reserve(Folder(session.folder)):
        return await _take_back(session, contract, method, call, with_derived=with_derived)


async def end_access(session: Session, call: sharing.Unauthorize, *, with_derived: bool) -> Outcome:
    """Like `take_back` for an authorization, but it also works if the member's access was given in another way."""
    permits = await run_in_thread(lambda: _access_without_authorization(session, call))
    if not permits:
        return await take_back(session, sharing.NAME, "unauthorize", call, with_derived=with_derived)
    async with using_reserve(Folder(session.folder)):
        stopping = Stopping(session, "")
        await stopping.stop_and_name(permits)
        if with_derived:
            await stopping.include_derived(permits)
        return await stopping.finish(permits)


async def stop_data(session: Session, data: str, why: str) -> Outcome:
    """End every use of a data set, its copies and its descendants. Raises `InvalidArgument` if it is unknown."""
    async with using_reserve(Folder(session.folder)):
        permits = await run_in_thread(lambda: _uses_of(session, data))
        stopping = Stopping(session, why)
        await stopping.stop_and_name(permits)
        if not permits:
            stopping.notes.append(Message.note("data-unused", "No permit lets anyone use {data}.", data=data))
        return await stopping.finish([], data)


async def uses_to_stop(session: Session, name: str) -> list[Permit]:
    """The permits that `stop_data` would end now. Raises `InvalidArgument` if the data set is unknown."""
    permits = await run_in_thread(lambda: _uses_of(session, session.full_name(name)))
    return [permit for permit in permits if permit.name.kind is not Kind.AUTOMATIC]


async def _take_back(session: Session, contract: str, method: str, call: object, *, with_derived: bool) -> Outcome:
    withdrawal = Withdrawal(contract, method, encode(call))
    permits = await run_in_thread(lambda: _ended_by(session, withdrawal))
    stopping = Stopping(session, getattr(call, "why", ""))
    # Before the wait for the ledger, because a stop is in force at once. A failure must not hold up the withdrawal.
    with suppress(OSError):
        in_force = await run_in_thread(lambda: _in_force(session, permits[:1]))
        bars = [permit for permit in permits if permit.name.kind is Kind.AUTOMATIC]
        await stopping.follow(in_force, spared=[*in_force, *bars])
    try:
        outcome = await session.submit(contract, method, call)
    except NotAccepted as error:
        # The ledger rejects a withdrawal that is repeated to add the option. A mistaken one must stop nothing.
        if with_derived and permits:
            journal = await run_in_thread(journal_of(Folder(session.folder)).read)
            await stopping.include_derived([each for each in permits if journal.stop(each.name) is not None])
        if not stopping.notes:
            raise
        stopping.notes.insert(0, error.outcome.reason)
        return await stopping.finish(permits)
    if not permits:
        return outcome
    if outcome.accepted:
        # The journal may have lacked what the ledger has just ended.
        await stopping.follow(permits[:1])
    if stopping.notes:
        outcome = replace(outcome, notes=tuple(note for note in outcome.notes if not has_code(note, ENDS_NOTHING)))
    if with_derived:
        await stopping.include_derived(permits)
    further = await stopping.finish(permits)
    return replace(outcome, notes=tuple(dict.fromkeys((*outcome.notes, *further.notes))))


@dataclass(slots=True)
class Stopping:
    """The stops of one command. It needs no daemon."""

    session: Session
    why: str
    notes: list[str] = field(default_factory=list)
    _withdrawals: list[Withdrawal] = field(default_factory=list)

    async def stop(self, permits: Collection[Permit]) -> None:
        """End permits at once, and queue their withdrawals. A stopped member loses the grants whose key it has."""
        # Rejecting a forged grant, or repeating a stop, takes no other access away.
        in_force = await run_in_thread(lambda: _in_force(self.session, permits))
        await self._stop(permits, self.why)
        await self.follow(in_force)
        if grants := await run_in_thread(lambda: self._grants_with_keys(_members(permits))):
            # The reason for stopping a member is not for the ledger.
            await self._stop(grants, "")
            self.notes += map(stop_notes.revocation, grants)

    async def follow(self, ended: Sequence[Permit], spared: Sequence[Permit] = ()) -> None:
        """Also end their recipients' other access to the same rows. The caller ends those in `spared` itself."""
        names = {permit.name for permit in spared}
        following = await run_in_thread(lambda: self._further(ended, _following))
        await self.stop_and_name([permit for permit in following if permit.name not in names])

    async def include_derived(self, stopped: Sequence[Permit]) -> None:
        """Also end every use of the descendants and copies of their data with their recipients."""
        await self.stop_and_name(await run_in_thread(lambda: self._further(stopped, _derived)))

    async def stop_and_name(self, permits: Sequence[Permit]) -> None:
        """End exactly these permits, which the caller has not named, and add a note for each."""
        if permits:
            await self._stop(permits, self.why)
            journal = await run_in_thread(journal_of(self._folder).read)
            self.notes += stop_notes.further_stops(journal, permits)

    async def finish(self, stopped: Sequence[Permit], *data_sets: str) -> Outcome:
        """Wait briefly for the ledger, and say what remains of their data, and of any further data sets."""
        notes = [*self.notes, *await run_in_thread(lambda: list(self._remains(stopped, data_sets)))]
        pending = await self._undelivered()
        for withdrawal in self._withdrawals:
            notes += withdrawal.pending_notes(has_effect=True) if withdrawal in pending else withdrawal.final_notes
        lines = tuple(edited(note, one_line) for note in dict.fromkeys(notes))
        return Outcome(b"", not pending, 0, not pending, PENDING if pending else "", "", lines)

    @property
    def _folder(self) -> Folder:
        return Folder(self.session.folder)

    async def _stop(self, permits: Collection[Permit], why: str) -> None:
        withdrawals = await run_in_thread(lambda: self._write_stops(permits, why))
        for permit, withdrawal in zip(permits, withdrawals, strict=True):
            await self.session.record("permit-stopped", **trail_fields(permit), reason=why or None)
            if withdrawal is not None:
                await self._queue(withdrawal)

    def _write_stops(self, permits: Collection[Permit], why: str) -> list[Withdrawal | None]:
        """Returns the call that tells the ledger about each."""
        names = [permit.name for permit in permits]
        reason = why or "stopped by its owner"
        journal_of(self._folder).append(*(Stop(name, reason, person=caller().name) for name in names))
        for name in names:
            if name.kind is Kind.PROGRAM:
                # Imported lazily: slow to load.
                from node.app.tasks.allowlist import Programs

                Programs(self._folder).forbid(name.subject)
        ids = {name.id for name in names}
        with suppress(OSError):
            FirstApprovals(self._folder).drop(lambda first: first.decision.subject in ids, "it was stopped")
        with shown_to(self.session) as shown:
            return [withdrawal_for(shown.state, permit, why) for permit in permits]

    async def _queue(self, withdrawal: Withdrawal) -> None:
        """Not through the daemon, which would take the ledger's lowest limit for a raise of the stopped budget."""
        try:
            await self.session.store_withdrawal(withdrawal, has_stop=True)
        except MALFORMED:
            withdraw(self._folder, self.session.settings.org_id, MemoryState(), withdrawal)
        self._withdrawals.append(withdrawal)

    async def _undelivered(self) -> list[Withdrawal]:
        """Give a running daemon a moment to get the ledger's answers."""
        files = WithdrawalFiles(self._folder)
        with suppress(OperatorError, TimeoutError):
            async with asyncio.timeout(DELIVERY_WAIT_S):
                while any(map(files.has, self._withdrawals)):
                    await self.session.client.status()
                    await asyncio.sleep(POLL_S)
        return list(filter(files.has, self._withdrawals))

    def _grants_with_keys(self, members: Sequence[OrgId]) -> list[Permit]:
        with shown_to(self.session) as shown:
            return [grant for org in members for grant in grants_with_keys(shown, org, _now_ms())]

    def _further(self, stopped: Sequence[Permit], find: _Finder) -> list[Permit]:
        if not stopped:
            return []
        further = {}
        with shown_to(self.session) as shown:
            for permit in stopped:
                for each in find(shown, permit, whereabouts(self._folder, shown, permit.data)):
                    further[each.name] = each
        return list(further.values())

    def _remains(self, stopped: Sequence[Permit], named: Collection[str]) -> Iterator[str]:
        data_sets = sorted({data for permit in stopped for data in permit.data}.union(named))
        reach = reach_of(self.session.folder)
        with shown_to(self.session) as shown:
            yield from stop_notes.held_keys(shown, (), _members(stopped))
            for data in data_sets:
                places = whereabouts(self._folder, shown, [data])
                # A join's rows are also in its sources, and in whatever else was made from those.
                related = set(whereabouts(self._folder, shown, places.sources).data_sets).difference(places.data_sets)
                yield from remaining_access(reach, [data, *sorted(related)])
                yield from stop_notes.held_keys(shown, related.union(places.data_sets))
                yield from stop_notes.derived_access(shown, places, _now_ms())
                yield from stop_notes.sent_files(places)


def _following(shown: Shown, stopped: Permit, places: Whereabouts) -> Iterable[Permit]:
    return following_permits(shown, stopped, places.data_sets, _now_ms())


def _derived(shown: Shown, stopped: Permit, places: Whereabouts) -> Iterable[Permit]:
    return derived_permits(shown, stopped, places.others, _now_ms())


def _in_force(session: Session, permits: Collection[Permit]) -> list[Permit]:
    if not permits:
        return []
    journal = journal_of(Folder(session.folder)).read()
    return [permit for permit in permits if gate.why_ended(journal, permit.name, _now_ms()) is None]


def _access_without_authorization(session: Session, call: sharing.Unauthorize) -> list[Permit]:
    """Nothing if the member has an authorization, or no grant at all."""
    with suppress(OSError, *MALFORMED), shown_to(session) as shown:
        data_sets = whereabouts(Folder(session.folder), shown, [call.data]).data_sets
        permits = list(access_of(shown, [call.recipient], data_sets, _now_ms()))
        bases = [decode(access.Basis, permit.terms) for permit in permits if permit.name.kind is Kind.GRANT]
        is_authorized = any(basis.operation is None and basis.data == call.data for basis in bases)
        if bases and not is_authorized and data_owner(call.data) == shown.org:
            return permits
    return []


def _uses_of(session: Session, data: str) -> list[Permit]:
    folder = Folder(session.folder)
    with shown_to(session) as shown:
        data_sets = whereabouts(folder, shown, [data]).data_sets
        permits = {permit.name: permit for permit in all_uses(shown, data_sets, _now_ms())}
        if not permits and not _is_known(folder, shown, data):
            raise InvalidArgument(
                Message.of("this member has no data set {data}; to list them: {lepton data list}", data=data)
            )
    return list(permits.values())


def _is_known(folder: Folder, shown: Shown, data: str) -> bool:
    if sharing.data_set(view(shown.state, sharing.NAME), data) is not None:
        return True
    return any(f"{shown.org}/{name}" == data for name in Records(folder.vault, shown.org, write_private).names())


def _ended_by(session: Session, withdrawal: Withdrawal) -> list[Permit]:
    """Nothing if the journal is damaged, which must not hold up the withdrawal."""
    with suppress(OSError, *MALFORMED), shown_to(session) as shown:
        names = [stop.name for stop in stops_of(shown, withdrawal, repeats=True)]
        return [_permit_named(shown, name) for name in names]
    return []


def _permit_named(shown: Shown, name: Name) -> Permit:
    """A restored journal may lack a grant that the ledger has."""
    if (permit := shown.journal.last(name)) is not None:
        return permit
    if name.kind is Kind.GRANT:
        for grant in shown.grants():
            if grant.name == name:
                return grant
    return never_permitted(shown.journal, name)


def _members(permits: Collection[Permit]) -> list[OrgId]:
    return [OrgId(permit.name.subject) for permit in permits if permit.name.kind is Kind.MEMBER]


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
