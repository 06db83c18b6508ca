"""Binds the results of a task on this member's data to the task's record, which a forged ledger could change."""

from node.base.codec import encode
from node.base.crypto import digest
from node.ledger.contracts.tasks import Task


def task_digest(task: Task) -> bytes:
    """It needs no key, because the record is public."""
    return digest("lepton/task", encode(task))
