"""Decides which ranges of items this member takes, runs and reports.

The member prefetches items a few seconds before its cores would go idle. Its own tasks have priority.

Every block costs all members CPU time, so a member with enough work takes and reports ranges in batches.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from node.base.types import Digest, OrgId
from node.core.tasks.pools import Pool
from node.ledger.contracts import resources, tasks
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.resources import Waiting
from node.ledger.contracts.resources.accounts import CORE_MS_MAX
from node.ledger.contracts.tasks import Decline, Next, RangeId, Report, Take, Task
from node.ledger.contracts.tasks.ranges import AHEAD_MS
from node.ledger.contracts.tasks.types import ITEMS_MAX, REPORTS_MAX, WILLING_MAX
from node.ledger.state import Readable

MINUTE_MS = 60_000
BATCH_MS = 2_000
"""How long takes, reports and verdicts may wait to share a block with later ones."""
LOW_PREFETCH_DIVISOR = 3
"""A pool with less than 1/N of its prefetch left takes more without waiting for a batch."""
QUICK_ITEM_MS = 250
"""Quicker items are not worth a block each."""
TAKES_MAX = 8
"""The maximum per block. The first ranges have one item each, so a large machine needs several."""

WhyNot = Callable[[Digest, Task], str | None]
"""Returns the reason to decline a task, which its owner sees, or None to run it."""


@dataclass(frozen=True, slots=True)
class RunRange:
    """Run a range of items in a pool."""

    range_id: RangeId
    count: int
    task: Task
    pool: Pool


@dataclass(frozen=True, slots=True)
class EndRange:
    """Stop a range and delete its results."""

    range_id: RangeId


class Submission(NamedTuple):
    """A contract call to submit."""

    method: str
    payload: Any
    contract: str = tasks.NAME


Effect = RunRange | EndRange | Submission


@dataclass(slots=True)
class _RangeState:
    """A range that this member runs or has run."""

    task: Task
    leased: bool
    remaining: int
    """The number of unfinished items."""
    result: Digest | None = None
    is_over: bool = False
    """Whether the result is on the ledger or the range's lease has ended."""
    is_suspended: bool = False
    """Whether it waits to be permitted again."""


@dataclass(slots=True)
class _Timing:
    """The measured running time of a task's items on this member."""

    items: int = 0
    spent_ms: int = 0

    @property
    def item_ms(self) -> int:
        return self.spent_ms // self.items if self.items else MINUTE_MS


@dataclass(slots=True)
class Worker:
    """A member in its role as a runner. Call `poll` again only once its submissions have completed."""

    org: OrgId
    _ranges: dict[RangeId, _RangeState] = field(default_factory=dict)
    _timings: dict[Digest, _Timing] = field(default_factory=dict)
    _declined: dict[Digest, str] = field(default_factory=dict)
    _batch_ms: int | None = None
    """When this member last took or reported ranges."""
    _taken_for: Pool | None = None
    """The open offer's pool, if the last poll may have taken ranges for it."""

    def item_ended(self, range_id: RangeId, spent_ms: int) -> None:
        """Record the running time of a finished item."""
        if (work := self._ranges.get(range_id)) is not None:
            work.remaining -= 1
            if work.task.terms.sources:
                # `take` publishes a number derived from the timing, in which a program could encode data.
                return
            timing = self._timings.setdefault(range_id.task, _Timing())
            timing.items, timing.spent_ms = timing.items + 1, timing.spent_ms + spent_ms

    def range_ended(self, range_id: RangeId, result: Digest) -> None:
        """Record the result of a finished range."""
        if (work := self._ranges.get(range_id)) is not None:
            work.remaining, work.result = 0, result

    def range_lost(self, range_id: RangeId) -> None:
        """A range has ended without a result, so its items no longer occupy this member."""
        if (work := self._ranges.get(range_id)) is not None:
            work.remaining = 0

    def range_suspended(self, range_id: RangeId) -> None:
        """A range was stopped because it is no longer permitted. It starts over if it is permitted again."""
        if (work := self._ranges.get(range_id)) is not None:
            work.remaining, work.is_suspended = 0, True

    def withhold(self, why_not_sent: Callable[[RangeId, Task], str | None]) -> None:
        """Suspend the unreported results on this member's data that may no longer leave. Even their digests may not."""
        for range_id, work in self._ranges.items():
            if work.result and not work.is_over and work.task.terms.sources and why_not_sent(range_id, work.task):
                work.result, work.is_suspended = None, True

    def poll(
        self,
        ledger: Readable,
        pools: Sequence[Pool],
        why_not: WhyNot,
        *,
        time_ms: int,
        disputed: Collection[Digest] = (),
    ) -> list[Effect]:
        """Return the effects to perform.

        In the `disputed` tasks, this member's own check delays a runner's ranges, so it takes no duplicates.
        """
        book = view(ledger, tasks.NAME)
        effects = self._reconcile(book, pools, why_not)
        waiting = self._waiting(book, pools, disputed, time_ms)
        suspended = {range_id.task: work.task for range_id, work in self._ranges.items() if work.is_suspended}
        declines = self._decline(ledger, suspended | waiting, why_not, time_ms)
        waiting = {id_: task for id_, task in waiting.items() if id_ not in self._declined}
        has_own = any(task.owner == self.org for task in waiting.values())
        takes = [
            take
            for pool in pools
            if not (has_own and pool.holder is None)
            for take in self._takes(ledger, pool, waiting, time_ms)
        ]
        self._taken_for = next((pool for pool in pools if takes and pool.holder is None), None)
        reports = self._reports(book)
        if reports and (takes or not all(self._can_wait(book, report, time_ms) for report in reports)):
            first = takes[0] if takes else Take((), (), 0)
            takes[:1] = [Take(tuple(reports), first.willing, first.items_max, first.lease)]
        if takes:
            self._batch_ms = time_ms
        return [*effects, *declines, *(Submission("take", take) for take in takes)]

    def _reconcile(self, book: View, pools: Sequence[Pool], why_not: WhyNot) -> list[Effect]:
        """Start the ranges assigned to this member, including those from before a restart, and end unassigned ones."""
        held = set(tasks.held(book, self.org))
        effects: list[Effect] = [EndRange(range_id) for range_id in self._ranges if range_id not in held]
        self._ranges = {range_id: work for range_id, work in self._ranges.items() if range_id in held}
        resumed = {
            range_id
            for range_id, work in self._ranges.items()
            if work.is_suspended and why_not(range_id.task, work.task) is None
        }
        for range_id in sorted(held - self._ranges.keys() | resumed):
            item_range, task = tasks.item_range(book, range_id), tasks.task(book, range_id.task)
            assert item_range is not None, "a member holds ranges that are not done"
            assert task is not None, "a range belongs to a task"
            (leased,) = (run.leased for run in item_range.runs if run.org == self.org)
            work = self._ranges[range_id] = _RangeState(task, leased, item_range.count)
            # The offer may have closed since the `take`. Any other range without a pool has only the ledger's word.
            candidates = filter(None, (*pools, self._taken_for))
            pool = next((pool for pool in candidates if self._is_in(pool, work)), None)
            if pool is not None:
                effects.append(RunRange(range_id, item_range.count, task, pool))
            elif not leased:
                self.range_suspended(range_id)
        for range_id, work in self._ranges.items():
            if work.leased and not work.is_over and not any(self._is_in(pool, work) for pool in pools):
                work.remaining, work.is_over = 0, True
                effects.append(EndRange(range_id))
        running = {range_id.task for range_id in self._ranges}
        self._timings = {
            id_: timing for id_, timing in self._timings.items() if id_ in running or tasks.is_active(book, id_)
        }
        self._declined = {id_: why for id_, why in self._declined.items() if tasks.is_active(book, id_)}
        return effects

    def _reports(self, book: View) -> list[Report]:
        """Reports for the finished ranges whose results are not on the ledger yet."""
        reports = []
        for range_id, work in self._ranges.items():
            if work.result is None or work.is_over:
                continue
            on_ledger = tasks.item_range(book, range_id)
            assert on_ledger is not None, "a member holds ranges that are not done"
            work.is_over = any(run.org == self.org and run.result is not None for run in on_ledger.runs)
            if not work.is_over:
                reports.append(Report(range_id.task, range_id.start, work.result))
        return reports[:REPORTS_MAX]

    def _can_wait(self, book: View, report: Report, time_ms: int) -> bool:
        """Whether more results of this task will follow, and nobody is waiting for this one."""
        range_id, progress = RangeId(report.task, report.start), tasks.progress(book, report.task)
        item_range = tasks.item_range(book, range_id)
        assert item_range is not None, "a member holds ranges that are not done"
        may_be_reassigned = progress.given == self._ranges[range_id].task.terms.items and item_range.again_ms <= time_ms
        return (
            is_recent(self._batch_ms, time_ms)
            and any(other.task == report.task and work.remaining for other, work in self._ranges.items())
            # The first accepted result lets ranges grow.
            and tasks.runner(book, report.task, self.org).accepted > 0
            and not may_be_reassigned
        )

    def _waiting(
        self, book: View, pools: Sequence[Pool], disputed: Collection[Digest], time_ms: int
    ) -> dict[Digest, Task]:
        """The tasks that have items available for this member and may use one of its pools."""
        waiting = {}
        for id_ in tasks.active(book):
            task = tasks.task(book, id_)
            assert task is not None, "it is active"
            is_here = bool(task.terms.sources) or any(pool.is_for(task.owner) for pool in pools)
            offered = tasks.next_range(book, self.org, id_, task, 1, time_ms=time_ms) if is_here else None
            if offered is not None and not _may_be_waiting(offered, id_ in disputed, time_ms):
                waiting[id_] = task
        return waiting

    def _decline(self, ledger: Readable, offered: dict[Digest, Task], why_not: WhyNot, time_ms: int) -> list[Effect]:
        """Record which of these tasks are declined, and report each reason to the owner once."""
        effects: list[Effect] = []
        for id_, task in offered.items():
            if (why := why_not(id_, task) or self._why_unpayable(ledger, id_, task, time_ms)) is not None:
                if self._declined.get(id_) != why:
                    self._declined[id_] = why
                    effects.append(Submission("decline", Decline(id_, why)))
            else:
                # Taking items clears the reason on the ledger, so it must be reported again if it returns.
                self._declined.pop(id_, None)
        return effects

    def _why_unpayable(self, ledger: Readable, id_: Digest, task: Task, time_ms: int) -> str | None:
        """The reason to decline a task whose price would overflow its owner's account, or None.

        The overflow would fail the whole `take`, including this member's reports for other tasks.
        """
        item_ms = tasks.progress(view(ledger, tasks.NAME), id_).item_ms or MINUTE_MS
        price = resources.core_ms(task.terms.needs, task.terms.items * item_ms)
        used = resources.account(view(ledger, resources.NAME), task.owner, time_ms).used
        is_payable = task.owner == self.org or used + price <= CORE_MS_MAX
        return None if is_payable else "The task's price exceeds what its owner's account can record."

    def _takes(self, ledger: Readable, pool: Pool, waiting: dict[Digest, Task], time_ms: int) -> list[Take]:
        """The `take` calls that refill this pool, if it needs work."""
        book, willing = view(ledger, tasks.NAME), self._willing(ledger, pool, waiting, time_ms)
        if not willing:
            return []
        terms = waiting[willing[0]].terms
        slots, timing = pool.slots(terms.needs), self._timings.get(willing[0], _Timing())
        remaining = sum(work.remaining for work in self._ranges.values() if self._is_in(pool, work))
        prefetch, is_early = _prefetch_count(slots, timing.item_ms), is_recent(self._batch_ms, time_ms)
        progress = [tasks.progress(book, id_) for id_ in willing]
        share = sum(
            -(-(waiting[id_].terms.items - one.given) // max(1, one.runners))
            for id_, one in zip(willing, progress, strict=True)
        )
        # Without a share, only duplicates of others' ranges are left, and most will finish before a slot is free here.
        if remaining >= slots + (prefetch // LOW_PREFETCH_DIVISOR if is_early or not share else prefetch):
            return []
        items_max = min(ITEMS_MAX, max(1, slots * MINUTE_MS // max(1, timing.item_ms)))
        accepted = tasks.runner(book, willing[0], self.org).accepted
        count = max(1, (slots - remaining) // max(1, 2 * accepted))
        if progress[0].item_ms:
            offered = (
                tasks.next_range(book, self.org, id_, waiting[id_], items_max, time_ms=time_ms) for id_ in willing
            )
            size = max(one.count for one in offered if one is not None)
            count = max(count, -(-min(share, slots + prefetch - remaining) // size))
        elif is_early and not accepted and timing.item_ms < QUICK_ITEM_MS and len(willing) == 1:
            # Ranges have one item until the owner's first verdict.
            return []
        return [Take((), willing, items_max, pool.lease)] * min(TAKES_MAX, count)

    def _willing(self, ledger: Readable, pool: Pool, waiting: dict[Digest, Task], time_ms: int) -> tuple[Digest, ...]:
        """The tasks to name in a `take` for this pool, the one with the highest priority first."""
        eligible = [
            Waiting(id_, task.owner, tasks.progress(view(ledger, tasks.NAME), id_).served_ms or task.proposed_ms)
            for id_, task in waiting.items()
            if self._is_for(pool, task) and pool.slots(task.terms.needs)
        ]
        if not eligible:
            return ()
        book = view(ledger, resources.NAME)
        oldest = resources.next_of(book, eligible, time_ms, by_age=True)
        by_priority = sorted(eligible, key=lambda candidate: resources.rank(book, candidate, time_ms))
        ids = dict.fromkeys([by_priority[0].id, oldest.id, *(candidate.id for candidate in by_priority)])
        return tuple(ids)[:WILLING_MAX]

    def _is_for(self, pool: Pool, task: Task) -> bool:
        if task.terms.sources or task.owner == self.org:
            return pool.holder == self.org
        return pool.holder != self.org and pool.is_for(task.owner)

    def _is_in(self, pool: Pool, work: _RangeState) -> bool:
        return self._is_for(pool, work.task) and (work.leased == (pool.lease is not None))


def is_recent(then_ms: int | None, time_ms: int) -> bool:
    """Whether both times are in one batch period. All members use the same periods, so their batches share blocks."""
    return then_ms is not None and then_ms // BATCH_MS == time_ms // BATCH_MS


def _may_be_waiting(offered: Next, is_disputed: bool, time_ms: int) -> bool:
    """Whether this is another member's range that may be overdue only because of a dispute or a batch."""
    taken = offered.found
    return taken is not None and bool(taken.runs) and (is_disputed or time_ms < taken.again_ms + BATCH_MS)


def _prefetch_count(slots: int, item_ms: int) -> int:
    """The number of items to prefetch: as many as finish in the time needed to take more."""
    if item_ms >= MINUTE_MS:
        # Round down for long items: a queued one could run elsewhere, and a briefly idle core costs little.
        return slots * AHEAD_MS // item_ms
    return -(-slots * AHEAD_MS // max(1, item_ms))
