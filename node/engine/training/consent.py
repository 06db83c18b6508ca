"""Keeps a member that has taken its consent back from serving anything that is derived from its rows."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

from node.base.ports import StateReader
from node.base.types import OrgId
from node.engine.exchange import Served
from node.engine.training.job_cache import cached_query
from node.engine.training.requests import LeavesRequest, ModelRequest, StatisticsRequest
from node.engine.training.starts import start_digest
from node.ledger.contracts import training
from node.ledger.contracts.training import JobState, JobView

STOPPED: Final = "this member no longer takes part in this job"


@dataclass(frozen=True, slots=True)
class Stop:
    """Why this member sends nothing for a job. If the cause goes away, it takes part again."""

    reason: str
    """For its operator."""
    is_reported: bool
    """Whether it tells the ledger not to wait for it. That ends an exact job."""


StopOf = Callable[[JobView], Stop | None]


def guard(served: Iterable[Served[Any]], org: OrgId, state: StateReader, stop_of: StopOf) -> list[Served[Any]]:
    """Make the handlers refuse the jobs that this member has stopped or left. Sums and models contain its updates."""
    read_job = cached_query(state, training.job)

    def why_not(handler: Served[Any], peer: OrgId, request: Any) -> str | None:
        if (why := handler.why_not(peer, request)) is not None or (job := read_job(request.job)) is None:
            return why
        if isinstance(request, ModelRequest) and request.model == start_digest(job):
            # It predates the job, and the others need it from a proposer that has left.
            stop = stop_of(job)
            is_withheld = job.state in (JobState.WITHDRAWN, JobState.REFUSED) or (stop and not stop.is_reported)
            return STOPPED if is_withheld else None
        # The last round of a job that failed or was stopped stays open on the ledger.
        is_over = not job.active and isinstance(request, LeavesRequest | StatisticsRequest)
        return STOPPED if is_over or job.is_left_out(org) or stop_of(job) is not None else None

    return [replace(handler, why_not=partial(why_not, handler)) for handler in served]
