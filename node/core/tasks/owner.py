"""What an owner makes of the results that others report: collect, check, accept or refuse, and when a task ends.

Nothing of a member is accepted before one of its items was run again here. Of its further ranges, one item is run again
as often as there is room for it, so that a small owner doesn't hold up a large task.
"""

from collections import Counter
from dataclasses import dataclass, field

from node.base.types import Digest, OrgId
from node.base.work import without_details
from node.core.tasks.pools import Pool
from node.core.tasks.worker import Submission
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import Readable, View, view
from node.ledger.contracts.tasks import Due, Judge, RangeId, Stop, Verdict
from node.ledger.contracts.tasks.types import REASON_CHARACTERS_MAX, REPORTS_MAX

COLLECTED_MAX = 64
"""Results that are fetched or checked at the same time."""
FAILURES = 3
"""A task is stopped when so many items have failed here, and none has given a value."""
CHECKS_PART = 4
"""Of the owner's machines, what further checks take at most."""


@dataclass(frozen=True, slots=True)
class Collect:
    """Fetch the result of a range from its runner, and judge it."""

    due: Due
    result: Digest
    count: int
    is_checked: bool
    """Whether to run one item again, chosen by chance."""


@dataclass(slots=True)
class Owner:
    """One member's part as the owner of tasks."""

    org: OrgId
    _collecting: dict[Due, bool] = field(default_factory=dict)
    """Those under way, and whether an item is run again."""
    _judgements: dict[Due, Verdict] = field(default_factory=dict)
    _failures: dict[Digest, list[str]] = field(default_factory=dict)
    """Why the last items failed here, of tasks of which none has given a value."""
    _works: set[Digest] = field(default_factory=set)
    """Tasks of which an item gave a value here."""
    _known: set[tuple[Digest, OrgId]] = field(default_factory=set)
    """Tasks with the members of whose results one was checked."""
    _absent: set[OrgId] = field(default_factory=set)
    """Runners that didn't give the last result that they were asked for."""
    _aborted: dict[Digest, str] = field(default_factory=dict)

    def abort(self, id_: Digest, why: str) -> None:
        """Stop an own task that cannot go on."""
        self._aborted[id_] = why

    def judged(self, due: Due, judgement: Verdict | None) -> None:
        """What was found of a result; None if its runner didn't give it, so that it is asked again."""
        if self._collecting.pop(due) and judgement is not None:
            self._known.add((due.task, due.runner))
        if judgement is None:
            self._absent.add(due.runner)
        else:
            self._absent.discard(due.runner)
            self._judgements[due] = judgement

    def tried(self, id_: Digest, failure: str | None) -> None:
        """An item of an own task has run here, and failed for this reason, or gave a value."""
        if failure is None:
            self._works.add(id_)
        else:
            self._failures[id_] = [*self._failures.get(id_, []), failure][-FAILURES:]

    def look(self, ledger: Readable, own: Pool, *, time_ms: int) -> list[Collect | Submission]:
        """What to do now. The caller looks again when its submissions have ended."""
        book = view(ledger, tasks.NAME)
        due = list(tasks.due(book, self.org))
        self._judgements = {one: found for one, found in self._judgements.items() if one in due}
        active = set(tasks.active(book, self.org))
        self._known = {one for one in self._known if one[0] in active}
        self._failures = {id_: found for id_, found in self._failures.items() if id_ in active}
        self._works &= active
        self._aborted = {id_: why for id_, why in self._aborted.items() if id_ in active}
        ends = self._ends(book, time_ms)
        ended = {end.payload.task for end in ends}
        judges = [
            Submission("judge", Judge(id_, tuple(found)[:REPORTS_MAX]))
            for id_ in dict.fromkeys(one.task for one in self._judgements)
            if id_ not in ended and (found := [made for one, made in self._judgements.items() if one.task == id_])
        ]
        return [*ends, *judges, *self._collect(book, [one for one in due if one.task not in ended], own)]

    def _collect(self, book: View, due: list[Due], own: Pool) -> list[Collect]:
        found = []
        for one in due:
            if len(self._collecting) >= COLLECTED_MAX:
                break
            if one in self._judgements or one in self._collecting:
                continue
            task, place = tasks.task(book, one.task), tasks.item_range(book, RangeId(one.task, one.start))
            assert task is not None, "a result belongs to a task"
            assert place is not None, "a result that is due belongs to a range"
            (result,) = (run.result for run in place.runs if run.org == one.runner)
            assert result is not None, "it was reported"
            # What runs at the data can't be run here, nor can what this machine is too small for.
            slots = 0 if task.terms.sources else own.slots(task.terms.needs)
            is_new = slots > 0 and (one.task, one.runner) not in self._known
            # One by one, so that nothing unchecked is accepted, and who is away doesn't hold up the others.
            if (is_new or one.runner in self._absent) and any(other.runner == one.runner for other in self._collecting):
                continue
            has_room = Counter(self._collecting.values())[True] < -(-slots // CHECKS_PART)
            self._collecting[one] = is_new or has_room
            found.append(Collect(one, result, place.count, is_new or has_room))
        return found

    def _ends(self, book: View, time_ms: int) -> list[Submission]:
        found = []
        for id_ in tasks.active(book, self.org):
            why = self._aborted.get(id_) or self._why_broken(book, id_) or _why_over(book, id_, time_ms)
            if why is not None:
                found.append(Submission("stop", Stop(id_, as_reason(why))))
        return found

    def _why_broken(self, book: View, id_: Digest) -> str | None:
        """Why it is useless to go on; None if it isn't."""
        task, failures = tasks.task(book, id_), self._failures.get(id_, [])
        assert task is not None, "it is active"
        is_broken = id_ not in self._works and len(failures) >= min(FAILURES, task.terms.items)
        # The ledger keeps this for ever. The owner finds the whole reason among the results.
        return without_details(failures[-1]) if is_broken and not task.terms.sources else None


def _why_over(book: View, id_: Digest, time_ms: int) -> str | None:
    task, progress = tasks.task(book, id_), tasks.progress(book, id_)
    assert task is not None, "it is active"
    why = tasks.why_over(task, progress, time_ms)
    has_waited = time_ms >= task.proposed_ms + task.terms.start_within_ms
    if why is None and task.terms.sources and has_waited and progress.accepted == progress.given:
        why = "not everybody who has the data began within the time (start_within)"
    if why is None:
        return None
    return "; ".join([why, *(f"{org}: {reason}" for org, reason in refusals(book, id_))])


def as_reason(text: str) -> str:
    """The text as one short line, as the contract wants reasons."""
    return "".join(one if one.isprintable() else " " for one in text)[:REASON_CHARACTERS_MAX]


def refusals(book: View, id_: Digest) -> list[tuple[OrgId, str]]:
    """Who doesn't take part in a task, or no longer does, and why."""
    return [
        (org, found.refused or found.declined)
        for org, found in tasks.runners(book, id_)
        if found.refused or found.declined
    ]
