"""Checks that a range which this member has taken is still permitted.

The task's owner decides when a range starts, by delaying its inputs, so the check before `take` is not enough.
"""

from collections.abc import Callable
from dataclasses import dataclass

from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.ledger.contracts import tasks
from node.ledger.contracts.tasks import RangeId, Task


@dataclass(frozen=True, slots=True)
class Permissions:
    """One member's grants and allowlist, as they are at the time of each call."""

    org: OrgId
    state: StateReader
    now_ms: Callable[[], int]
    why_not_allowed: Callable[[Digest, Task], str | None]
    why_stopped: Callable[[Digest, Task], str | None] = lambda _id, _task: None
    is_remote: Callable[[Task], bool] = lambda _task: False
    """Whether a remote user of this member submitted the task."""
    is_forbidden: Callable[[Task], bool] = lambda _task: False
    """Whether it is such a task, and its program is no longer allowed."""

    def is_untrusted(self, task: Task) -> bool:
        """Whether the task comes from someone who cannot read this member's folder."""
        return task.owner != self.org or self.is_remote(task)

    def why_not_granted(self, range_id: RangeId, task: Task) -> str | None:
        """Why the task's owner may not have results on the range's data set; None if it may, or if there is none."""
        # A range on data has exactly one item.
        for source in task.terms.sources[range_id.start : range_id.start + 1]:
            if refusal := tasks.why_not_used(self.state, task, source, time_ms=self.now_ms()):
                return refusal.reason
        return self.why_stopped(range_id.task, task)

    def why_not_sent(self, range_id: RangeId, task: Task, was_held: Callable[[RangeId], bool]) -> str | None:
        """Why a finished range may not be reported or served.

        A result on data needs a program that is still allowed, unless the operator has released it.
        """
        if (why := self.why_not_granted(range_id, task)) is not None or not task.terms.sources:
            return why
        why = self.why_not_run(range_id, task)
        return None if why is None or was_held(range_id) else why

    def why_not_run(self, range_id: RangeId, task: Task) -> str | None:
        """Why the range's items may not run here; None if they may."""
        if not self.is_untrusted(task):
            return self.why_stopped(range_id.task, task)
        return self.why_not_granted(range_id, task) or self.why_not_allowed(range_id.task, task)
