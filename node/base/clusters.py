"""What a work engine reports about the cluster that runs its items and jobs."""

from dataclasses import dataclass
from typing import Final

from node.base.messages import Message
from node.base.work import Resources

QUEUE_CODE: Final = "cluster-queue"
STARTED_LINE: Final = "The batch job has started, and its worker is loading the job."


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterCapacity(Resources):
    """The total capacity of a cluster. An item cannot use all of it, because it runs on one worker."""

    workers: int
    item_max: Resources
    """The size of the smallest worker, since any item may run on any worker."""


def queue_note(batch_jobs: str) -> str:
    """The note of a job whose worker has been submitted to a batch system, under these ids."""
    return Message.note(
        "cluster-queue",
        "This member is waiting in the queue of its cluster, for batch job {batch_jobs}.",
        batch_jobs=batch_jobs,
    )


def queue_left_note() -> str:
    """Follows `queue_note`, because loading the data can take minutes."""
    return Message.note("cluster-queue-left", "This member is no longer waiting in the queue of its cluster.")
