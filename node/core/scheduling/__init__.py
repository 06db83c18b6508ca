"""Chooses the training job that this member works on.

Members run one job at a time, in the order in which the jobs started on the ledger, so they all pick the same one.
The queries of studies run beside it, in the same order.
"""

from node.core.scheduling.scheduler import (
    Effect,
    EndWork,
    FetchModel,
    Input,
    JobAbandoned,
    JobFailed,
    JobResumed,
    JobsSeen,
    JobSucceeded,
    Loading,
    ModelHeld,
    Scheduler,
    SendPresent,
    WorkOn,
    retry_after_ms,
)

__all__ = [
    "Effect",
    "EndWork",
    "FetchModel",
    "Input",
    "JobAbandoned",
    "JobFailed",
    "JobResumed",
    "JobSucceeded",
    "JobsSeen",
    "Loading",
    "ModelHeld",
    "Scheduler",
    "SendPresent",
    "WorkOn",
    "retry_after_ms",
]
