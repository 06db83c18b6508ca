"""Decides which results a task's owner collects and verifies, and when its tasks end.

Results are verified by spot check: the owner reruns one item of a range. No result of a runner is accepted before its
first check. Later ranges are checked only when there is spare capacity, so that a small owner doesn't slow down a large
task.
"""

from collections import Counter
from dataclasses import dataclass, field

from node.base.types import Digest, OrgId
from node.core.tasks.pools import Pool
from node.core.tasks.worker import Submission, is_recent
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.tasks import Due, RangeId, Stop, Verdict, Verify
from node.ledger.contracts.tasks.types import REASON_CHARACTERS_MAX, REPORTS_MAX
from node.ledger.state import Readable

COLLECTED_MAX = 64
"""The maximum number of results being fetched or verified at once."""
FAILURES_MAX = 3
"""A task is stopped once this many items have failed locally and none has succeeded."""
ITEMS_FAILED = "the first items failed at the task's owner"
"""The reason on the ledger. The errors may quote data, so they are only in the results."""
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


@dataclass(slots=True)
class Owner:
    """A member in its role as a task owner."""

    org: OrgId
    _collecting: dict[Due, bool] = field(default_factory=dict)
    """The collections in progress, and whether each reruns an item."""
    _verdicts: dict[Due, Verdict] = field(default_factory=dict)
    _failures: dict[Digest, int] = field(default_factory=dict)
    """How many items of each task have failed locally."""
    _succeeded: set[Digest] = field(default_factory=set)
    """Tasks with at least one item that succeeded locally."""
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

    def record_verdict(self, due: Due, verdict: Verdict | None) -> None:
        """Record the verdict on a result. None means that the runner did not deliver it; it is requested again."""
        if self._collecting.pop(due) and verdict is not None:
            self._checked.add((due.task, due.runner))
        if verdict is None:
            self._absent.add(due.runner)
        else:
            self._absent.discard(due.runner)
            self._verdicts[due] = verdict

    def record_item(self, id_: Digest, *, has_failed: bool) -> None:
        """Record the outcome of an item that ran locally."""
        if has_failed:
            self._failures[id_] = self._failures.get(id_, 0) + 1
        else:
            self._succeeded.add(id_)

    def poll(self, ledger: Readable, own: Pool, *, time_ms: int) -> list[Collect | Submission]:
        """Return the effects to perform. Call it again once the submissions have completed."""
        book = view(ledger, tasks.NAME)
        due = list(tasks.due(book, self.org))
        self._verdicts = {entry: verdict for entry, verdict in self._verdicts.items() if entry in due}
        self._waiting_ms = {entry: self._waiting_ms.get(entry, time_ms) for entry in self._verdicts}
        active = set(tasks.active(book, self.org))
        self._checked = {pair for pair in self._checked if pair[0] in active}
        self._failures = {id_: failures for id_, failures in self._failures.items() if id_ in active}
        self._succeeded &= active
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
        return [*stops, *verdicts, *collects]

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
            if entry in self._verdicts or entry in self._collecting:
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
            why = self._aborted.get(id_) or self._why_failing(book, id_) or _why_over(ledger, id_, time_ms)
            if why is not None:
                stops.append(Submission("stop", Stop(id_, as_reason(why))))
        return stops

    def _why_failing(self, book: View, id_: Digest) -> str | None:
        """The reason to stop a task whose items all fail, or None."""
        task, failures = tasks.task(book, id_), self._failures.get(id_, 0)
        assert task is not None, "it is active"
        is_broken = id_ not in self._succeeded and failures >= min(FAILURES_MAX, task.terms.items)
        return ITEMS_FAILED if is_broken and not task.terms.sources else None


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
