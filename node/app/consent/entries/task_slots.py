"""Binds the results of a task on this member's data to the task's record, which a forged ledger could change."""

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import Digest
from node.ledger.contracts.tasks import Task


def task_slot(id_: Digest, index: int = 0) -> str:
    """The slot for one of this member's data sets in a task, counted from 0."""
    return f"task {id_.hex()} data set {index}"


def version_slot(id_: Digest, data: str, index: int) -> str:
    """The slot whose digest is the fingerprint of a version that a task has read. A rerun may read a later one."""
    return f"task {id_.hex()} read {index} of {data}"


def task_digest(task: Task) -> bytes:
    """It needs no key, because the record is public."""
    return digest("lepton/task", encode(task))
