"""The versions that a task may read."""

from node.base.ports import StateReader
from node.base.types import Digest
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import Task


def versions_read(state: StateReader, task: Task, data: str) -> list[Digest]:
    """The fingerprints of the versions of a data set that a task may read: an item takes the newest when it starts."""
    if all(source.data != data for source in task.terms.sources):
        return []
    versions = list(sharing.versions(view(state, sharing.NAME), data))
    older = sum(version.registered_ms <= task.proposed_ms for version in versions)
    return [version.commitment for version in versions[max(0, older - 1) :]]
