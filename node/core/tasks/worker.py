"""Which ranges of items this member takes, runs and reports.

The member takes items some seconds before its cores run out of them. Its own tasks come first.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from node.base.types import Digest, OrgId
from node.core.tasks.pools import Pool
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import Readable, View, view
from node.ledger.contracts.resources import Waiting
from node.ledger.contracts.resources.accounts import CORE_MS_MAX
from node.ledger.contracts.tasks import Decline, RangeId, Report, Take, Task
from node.ledger.contracts.tasks.ranges import AHEAD_MS
from node.ledger.contracts.tasks.types import ITEMS_MAX, REPORTS_MAX, WILLING_MAX

MINUTE_MS = 60_000
REPEATS_PART = 3
TAKES_MAX = 8
"""In one block: the first ranges have an item each, and a large machine runs many."""

WhyNot = Callable[[Digest, Task], str | None]
"""Why this member doesn't run a task, in words for its owner; None if it does."""


@dataclass(frozen=True, slots=True)
class RunRange:
    """Run these items on this part of the machines."""

    place: RangeId
    count: int
    task: Task
    part: Pool


@dataclass(frozen=True, slots=True)
class EndRange:
    """Stop running these items, and delete what they gave."""

    place: RangeId


class Submission(NamedTuple):
    """A call of a contract."""

    method: str
    payload: Any
    contract: str = tasks.NAME


Effect = RunRange | EndRange | Submission


@dataclass(slots=True)
class _Work:
    """A range that this member runs or has run."""

    task: Task
    leased: bool
    left: int
    """Items that have not ended."""
    result: Digest | None = None
    is_over: bool = False
    """Whether the result is on the ledger, or the lease has ended in which the range ran."""


@dataclass(slots=True)
class _Pace:
    """How long the items of a task take here."""

    items: int = 0
    spent_ms: int = 0

    @property
    def item_ms(self) -> int:
        return self.spent_ms // self.items if self.items else MINUTE_MS


@dataclass(slots=True)
class Worker:
    """One member's part in tasks. The caller runs one `look` at a time, and the next after its submissions ended."""

    org: OrgId
    _works: dict[RangeId, _Work] = field(default_factory=dict)
    _paces: dict[Digest, _Pace] = field(default_factory=dict)
    _declined: dict[Digest, str] = field(default_factory=dict)

    def item_ended(self, place: RangeId, spent_ms: int) -> None:
        """An item has run, for so long."""
        if (work := self._works.get(place)) is not None:
            work.left -= 1
            pace = self._paces.setdefault(place.task, _Pace())
            pace.items, pace.spent_ms = pace.items + 1, pace.spent_ms + spent_ms

    def range_ended(self, place: RangeId, result: Digest) -> None:
        """All items of a range have run, and this is their result."""
        if (work := self._works.get(place)) is not None:
            work.left, work.result = 0, result

    def range_lost(self, place: RangeId) -> None:
        """A range has ended without a result, so its items no longer occupy this member."""
        if (work := self._works.get(place)) is not None:
            work.left = 0

    def look(self, ledger: Readable, parts: Sequence[Pool], why_not: WhyNot, *, time_ms: int) -> list[Effect]:
        """What to do now."""
        book = view(ledger, tasks.NAME)
        effects = self._follow(book, parts)
        waiting = self._waiting(book, parts, time_ms)
        declines = self._decline(ledger, waiting, why_not, time_ms)
        has_own = any(task.owner == self.org for task in waiting.values())
        takes = [
            take
            for part in parts
            if not (has_own and part.holder is None)
            for take in self._takes(ledger, part, waiting, time_ms)
        ]
        reports = self._reports(book)
        if reports:
            first = takes[0] if takes else Take((), (), 0)
            takes[:1] = [Take(tuple(reports), first.willing, first.items_max, first.lease)]
        return [*effects, *declines, *(Submission("take", take) for take in takes)]

    def _follow(self, book: View, parts: Sequence[Pool]) -> list[Effect]:
        """Begin what the ledger gave to this member, also before a restart, and end what it no longer waits for."""
        held = set(tasks.held(book, self.org))
        effects: list[Effect] = [EndRange(place) for place in self._works if place not in held]
        self._works = {place: work for place, work in self._works.items() if place in held}
        for place in sorted(held - self._works.keys()):
            found, task = tasks.item_range(book, place), tasks.task(book, place.task)
            assert found is not None, "a member holds ranges that are not done"
            assert task is not None, "a range belongs to a task"
            (leased,) = (run.leased for run in found.runs if run.org == self.org)
            work = self._works[place] = _Work(task, leased, found.count)
            # Others' items go on where the offer has ended meanwhile.
            part = next((part for part in parts if self._is_in(part, work)), parts[0])
            if not leased or part.lease is not None:
                effects.append(RunRange(place, found.count, task, part))
        for place, work in self._works.items():
            if work.leased and not work.is_over and not any(self._is_in(part, work) for part in parts):
                work.left, work.is_over = 0, True
                effects.append(EndRange(place))
        running = {place.task for place in self._works}
        self._paces = {id_: pace for id_, pace in self._paces.items() if id_ in running or tasks.is_active(book, id_)}
        self._declined = {id_: why for id_, why in self._declined.items() if tasks.is_active(book, id_)}
        return effects

    def _reports(self, book: View) -> list[Report]:
        """What has ended and is not on the ledger yet."""
        found = []
        for place, work in self._works.items():
            if work.result is None or work.is_over:
                continue
            on_ledger = tasks.item_range(book, place)
            assert on_ledger is not None, "a member holds ranges that are not done"
            work.is_over = any(run.org == self.org and run.result is not None for run in on_ledger.runs)
            if not work.is_over:
                found.append(Report(place.task, place.start, work.result))
        return found[:REPORTS_MAX]

    def _waiting(self, book: View, parts: Sequence[Pool], time_ms: int) -> dict[Digest, Task]:
        """The tasks that have items for this member, and would run on some part of its machines."""
        found = {}
        for id_ in tasks.active(book):
            task = tasks.task(book, id_)
            assert task is not None, "it is active"
            is_here = bool(task.terms.sources) or any(part.is_for(task.owner) for part in parts)
            if is_here and tasks.next_range(book, self.org, id_, task, 1, time_ms=time_ms) is not None:
                found[id_] = task
        return found

    def _decline(self, ledger: Readable, waiting: dict[Digest, Task], why_not: WhyNot, time_ms: int) -> list[Effect]:
        """Take out of `waiting` what this member doesn't run, and tell each owner once why."""
        effects: list[Effect] = []
        for id_, task in list(waiting.items()):
            if (why := why_not(id_, task) or self._why_unpayable(ledger, id_, task, time_ms)) is not None:
                del waiting[id_]
                if self._declined.get(id_) != why:
                    self._declined[id_] = why
                    effects.append(Submission("decline", Decline(id_, why)))
        return effects

    def _why_unpayable(self, ledger: Readable, id_: Digest, task: Task, time_ms: int) -> str | None:
        """A price that overflows an account fails the whole `take`, with this member's reports for other tasks."""
        item_ms = tasks.progress(view(ledger, tasks.NAME), id_).item_ms or MINUTE_MS
        price = resources.core_ms(task.terms.needs, task.terms.items * item_ms)
        used = resources.account(view(ledger, resources.NAME), task.owner, time_ms).used
        is_payable = task.owner == self.org or used + price <= CORE_MS_MAX
        return None if is_payable else "The task's price exceeds what its owner's account can record."

    def _takes(self, ledger: Readable, part: Pool, waiting: dict[Digest, Task], time_ms: int) -> list[Take]:
        """The calls that bring more work for this part of the machines, if it needs any."""
        fitting = [
            Waiting(id_, task.owner, tasks.progress(view(ledger, tasks.NAME), id_).served_ms or task.proposed_ms)
            for id_, task in waiting.items()
            if self._is_for(part, task) and part.slots(task.terms.needs)
        ]
        if not fitting:
            return []
        book = view(ledger, resources.NAME)
        oldest = resources.next_of(book, fitting, time_ms, by_age=True)
        richest = sorted(fitting, key=lambda one: resources.rank(book, one, time_ms))
        willing = tuple(dict.fromkeys([richest[0].id, oldest.id, *(one.id for one in richest)]))[:WILLING_MAX]
        terms = waiting[willing[0]].terms
        slots, pace = part.slots(terms.needs), self._paces.get(willing[0], _Pace())
        left = sum(work.left for work in self._works.values() if self._is_in(part, work))
        ahead = _ahead(slots, pace.item_ms)
        if all(tasks.progress(view(ledger, tasks.NAME), id_).given == waiting[id_].terms.items for id_ in willing):
            # Only ranges that others work on are left, and most of these will have ended before there is room here.
            ahead //= REPEATS_PART
        if left >= slots + ahead:
            return []
        items_max = min(ITEMS_MAX, max(1, slots * MINUTE_MS // max(1, pace.item_ms)))
        accepted = tasks.runner(view(ledger, tasks.NAME), willing[0], self.org).accepted
        count = min(TAKES_MAX, max(1, (slots - left) // max(1, 2 * accepted)))
        return [Take((), willing, items_max, part.lease)] * count

    def _is_for(self, part: Pool, task: Task) -> bool:
        if task.terms.sources or task.owner == self.org:
            return part.holder == self.org
        return part.holder != self.org and part.is_for(task.owner)

    def _is_in(self, part: Pool, work: _Work) -> bool:
        return self._is_for(part, work.task) and (work.leased == (part.lease is not None))


def _ahead(slots: int, item_ms: int) -> int:
    """How many items should wait here, because the cores end so many before others can be taken."""
    if item_ms >= MINUTE_MS:
        # An item that waits for long might run elsewhere, and a core without work for a moment costs little.
        return slots * AHEAD_MS // item_ms
    return -(-slots * AHEAD_MS // max(1, item_ms))
