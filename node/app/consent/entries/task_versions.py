"""The versions that a task may read."""

from node.base.types import Digest
from node.core.permits import Journal
from node.core.permits.slots import TaskVersionSlot
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Task
from node.ledger.state import Readable


def versions_read(state: Readable, task: Task, data: str) -> list[Digest]:
    """The fingerprints of the versions of a data set that a task may read: an item takes the newest when it starts."""
    if all(source.data != data for source in task.terms.sources):
        return []
    versions = list(sharing.versions(view(state, sharing.NAME), data))
    older = sum(version.registered_ms <= task.proposed_ms for version in versions)
    return [version.commitment for version in versions[max(0, older - 1) :]]


def versions_opened(journal: Journal, id_: Digest, data: str) -> list[Digest]:
    """The fingerprints of the versions of a data set that a task has opened."""
    roots: list[Digest] = []
    while (release := journal.release(TaskVersionSlot(id_, data, len(roots)).key)) is not None:
        roots.append(Digest(release.digest))
    return roots
