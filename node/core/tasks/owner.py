"""Decides which results a task's owner collects and verifies, and when its tasks end.

Results are verified by spot check: the owner reruns one item of a range. No result of a runner is accepted before its
first check, and a rerun that fails doesn't count as one. Later ranges are checked only when there is spare capacity,
so that a small owner doesn't slow down a large task.

If the first items fail, the owner probes items from across the list, and stops the task only if those fail too.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from node.base.types import Digest, OrgId
from node.core.tasks.attempts import members_to_avoid
from node.core.tasks.pools import Pool
from node.core.tasks.worker import Submission, is_recent
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.tasks import Due, RangeId, Retry, Span, Stop, Verdict, Verify
from node.ledger.contracts.tasks.types import REASON_CHARACTERS_MAX, REPORTS_MAX
from node.ledger.state import Readable

COLLECTED_MAX = 64
"""The maximum number of results being fetched or verified at once."""
FAILURES_MAX = 3
"""A task is probed once this many items have failed and none has succeeded."""
PROBES = 5
"""The number of items to probe. A task that has no more than these runs to its end."""
ITEMS_FAILED = "items from across the list failed at the task's owner, and none succeeded"
"""The reason on the ledger. The errors may quote data, so they are only in the results."""
FORBIDDEN = "its owner no longer allows the program"
NO_SPACE = "its owner has too little free disk space for the results"
CHECK_SLOTS_DIVISOR = 4
"""Optional checks use at most 1/N of the owner's slots."""


@dataclass(frozen=True, slots=True)
class Collect:
    """Fetch the result of a range from its runner, and verify it."""

    due: Due
    result: Digest
    count: int
    is_checked: bool
    """Whether to rerun a randomly chosen item."""


@dataclass(frozen=True, slots=True)
class Probe:
    """Run these items until one succeeds, to find out whether the program is broken."""

    task: Digest
    items: tuple[int, ...]


@dataclass(slots=True)
class Owner:
    """A member in its role as a task owner."""

    org: OrgId
    is_lender: Callable[[Digest, OrgId], bool] = lambda _id, _org: True
    """Whether a member may run items of a task."""
    _collecting: dict[Due, bool] = field(default_factory=dict)
    """The collections in progress, and whether each reruns an item."""
    _verdicts: dict[Due, Verdict] = field(default_factory=dict)
    _retries: dict[Due, tuple[int, tuple[Span, ...]]] = field(default_factory=dict)
    """The valid results with items to run again: the price of an item, and the spans."""
    _failures: dict[Digest, int] = field(default_factory=dict)
    """How many items of each task have failed."""
    _judged: set[Digest] = field(default_factory=set)
    """Tasks that need no probe, because they have had one or an item has succeeded."""
    _checked: set[tuple[Digest, OrgId]] = field(default_factory=set)
    """(task, runner) pairs that have had their first check."""
    _absent: set[OrgId] = field(default_factory=set)
    """Runners that failed to deliver the last result requested from them."""
    _aborted: dict[Digest, str] = field(default_factory=dict)
    _waiting_ms: dict[Due, int] = field(default_factory=dict)
    """Since when each verdict has been ready to submit."""

    def abort(self, id_: Digest, why: str) -> None:
        """Stop one of this member's tasks that cannot continue."""
        self._aborted[id_] = why

    def record_verdict(
        self, due: Due, verdict: Verdict | None, retried: tuple[Span, ...] = (), *, was_compared: bool = True
    ) -> None:
        """Record the verdict on a result. None means that the runner did not deliver it; it is requested again.

        `retried` are the items to run again. Without `was_compared`, the runner still needs its first check.
        """
        if self._collecting.pop(due) and verdict is not None and was_compared:
            self._checked.add((due.task, due.runner))
        if verdict is None:
            self._absent.add(due.runner)
            return
        self._absent.discard(due.runner)
        if retried:
            self._retries[due] = verdict.item_ms, retried
        else:
            self._verdicts[due] = verdict

    def abandon(self, id_: Digest) -> None:
        """Forget the collections of a task, which the caller has cancelled."""
        self._collecting = {due: is_checked for due, is_checked in self._collecting.items() if due.task != id_}

    def retry_own(self, range_id: RangeId, spans: tuple[Span, ...]) -> None:
        """Record that some items of a range that ran locally are to run again. Such a range is not reported."""
        self._retries[Due(range_id.task, range_id.start, self.org)] = 0, spans

    def record_items(self, id_: Digest, *, count: int, failed: int) -> None:
        """Record how many items of a range have failed, at any member."""
        if failed < count:
            self._judged.add(id_)
        else:
            self._failures[id_] = self._failures.get(id_, 0) + failed

    def poll(self, ledger: Readable, own: Pool, *, time_ms: int) -> list[Collect | Probe | Submission]:
        """Return the effects to perform. Call it again once the submissions have completed."""
        book = view(ledger, tasks.NAME)
        due = list(tasks.due(book, self.org))
        self._verdicts = {entry: verdict for entry, verdict in self._verdicts.items() if entry in due}
        self._retries = {entry: retry for entry, retry in self._retries.items() if _is_held(book, entry)}
        self._waiting_ms = {entry: self._waiting_ms.get(entry, time_ms) for entry in self._verdicts}
        active = set(tasks.active(book, self.org))
        self._checked = {pair for pair in self._checked if pair[0] in active}
        self._failures = {id_: failures for id_, failures in self._failures.items() if id_ in active}
        self._judged &= active
        self._aborted = {id_: why for id_, why in self._aborted.items() if id_ in active}
        stops = self._stops(ledger, time_ms)
        ended = {stop.payload.task for stop in stops}
        collects = self._collect(book, [entry for entry in due if entry.task not in ended], own)
        verdicts = [
            Submission("judge", Verify(id_, tuple(batch)[:REPORTS_MAX]))
            for id_ in dict.fromkeys(entry.task for entry in self._verdicts)
            if id_ not in ended
            and not self._can_wait(book, id_, time_ms)
            and (batch := [verdict for entry, verdict in self._verdicts.items() if entry.task == id_])
        ]
        retries = [self._retry(ledger, entry, own, time_ms) for entry in self._retries if entry.task not in ended]
        return [*stops, *verdicts, *retries[:REPORTS_MAX], *collects, *self._probes(book, own)]

    def _retry(self, ledger: Readable, entry: Due, own: Pool, time_ms: int) -> Submission:
        item_ms, spans = self._retries[entry]
        is_lender = partial(self.is_lender, entry.task)
        avoided = members_to_avoid(ledger, RangeId(entry.task, entry.start), entry.runner, own, is_lender, time_ms)
        return Submission("retry", Retry(entry.task, entry.start, entry.runner, item_ms, spans, avoided))

    def _can_wait(self, book: View, id_: Digest, time_ms: int) -> bool:
        """Whether more verdicts on this task will follow. Rejections are urgent, and so is a runner's first result."""
        return any(entry.task == id_ and entry.runner not in self._absent for entry in self._collecting) and all(
            is_recent(self._waiting_ms[entry], time_ms)
            and not verdict.fault
            and tasks.runner(book, id_, entry.runner).accepted > 0
            for entry, verdict in self._verdicts.items()
            if entry.task == id_
        )

    def _collect(self, book: View, due: list[Due], own: Pool) -> list[Collect]:
        effects = []
        for entry in due:
            if len(self._collecting) >= COLLECTED_MAX:
                break
            if entry in self._verdicts or entry in self._retries or entry in self._collecting:
                continue
            task, item_range = tasks.task(book, entry.task), tasks.item_range(book, RangeId(entry.task, entry.start))
            assert task is not None, "a result belongs to a task"
            assert item_range is not None, "a result that is due belongs to a range"
            (result,) = (run.result for run in item_range.runs if run.org == entry.runner)
            assert result is not None, "it was reported"
            # Items cannot be rerun here if they need another member's data or exceed this machine's resources.
            slots = 0 if task.terms.sources else own.slots(task.terms.needs)
            is_new = slots > 0 and (entry.task, entry.runner) not in self._checked
            # Collect serially from a new runner, so that nothing is accepted before its first check, and from an absent
            # one, so that it doesn't delay the others.
            is_serial = is_new or entry.runner in self._absent
            if is_serial and any(other.runner == entry.runner for other in self._collecting):
                continue
            has_room = Counter(self._collecting.values())[True] < -(-slots // CHECK_SLOTS_DIVISOR)
            self._collecting[entry] = is_new or has_room
            effects.append(Collect(entry, result, item_range.count, is_new or has_room))
        return effects

    def _stops(self, ledger: Readable, time_ms: int) -> list[Submission]:
        book, stops = view(ledger, tasks.NAME), []
        for id_ in tasks.active(book, self.org):
            why = self._aborted.get(id_) or _why_over(ledger, id_, time_ms)
            if why is not None:
                stops.append(Submission("stop", Stop(id_, as_reason(why))))
        return stops

    def _probes(self, book: View, own: Pool) -> list[Probe]:
        probes = []
        for id_, failures in self._failures.items():
            task = tasks.task(book, id_)
            assert task is not None, "it is active"
            can_probe = task.terms.items > PROBES and not task.terms.sources and own.slots(task.terms.needs) > 0
            if can_probe and failures >= FAILURES_MAX and id_ not in self._judged:
                self._judged.add(id_)
                last = task.terms.items - 1
                probes.append(Probe(id_, tuple(last * part // PROBES for part in range(PROBES, 0, -1))))
        return probes


def _is_held(book: View, entry: Due) -> bool:
    item_range = tasks.item_range(book, RangeId(entry.task, entry.start))
    return item_range is not None and any(run.org == entry.runner for run in item_range.runs)


def _why_over(ledger: Readable, id_: Digest, time_ms: int) -> str | None:
    book = view(ledger, tasks.NAME)
    task, progress = tasks.task(book, id_), tasks.progress(book, id_)
    assert task is not None, "it is active"
    why = tasks.why_over(task, progress, time_ms)
    has_waited = time_ms >= task.proposed_ms + task.terms.start_within_ms
    # A data owner delivers no result once its grant has ended.
    lost = sum(
        tasks.item_range(book, RangeId(id_, item)) is not None
        and tasks.why_not_used(ledger, task, source, time_ms=time_ms) is not None
        for item, source in enumerate(task.terms.sources)
    )
    if why is None and lost and progress.accepted + lost == task.terms.items:
        why = "the grants for the remaining data sets have ended"
    if why is None and task.terms.sources and has_waited and progress.accepted + lost == progress.given:
        why = "not all data owners started the task before the start_within deadline"
    if why is None:
        return None
    return "; ".join([why, *(f"{org}: {reason}" for org, reason in refusals(book, id_))])


def as_reason(text: str) -> str:
    """Convert text to a single short line, as the contract requires of reasons."""
    return "".join(char if char.isprintable() else " " for char in text)[:REASON_CHARACTERS_MAX]


def refusals(book: View, id_: Digest) -> list[tuple[OrgId, str]]:
    """The members that declined a task or were excluded from it, with the reasons."""
    return [
        (org, runner.refused or runner.declined)
        for org, runner in tasks.runners(book, id_)
        if runner.refused or runner.declined
    ]
