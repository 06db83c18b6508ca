"""The versions that a task may read, and the tasks that have read a version."""

from collections.abc import Collection, Iterator

from node.base.types import Digest
from node.core.permits import Journal, Kind
from node.core.permits.slots import TaskSlot, TaskVersionSlot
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


def tasks_that_read(journal: Journal, data_sets: Collection[str]) -> Iterator[tuple[Digest, list[Digest]]]:
    """Any member's tasks on these data sets, with the fingerprints that they opened; once for each data set."""
    for permit in journal.permits(Kind.GRANT, Kind.TASK, stopped=True):
        for data in set(permit.data).intersection(data_sets):
            slots = (TaskSlot.parse(release.slot) for release in journal.releases(permit.name))
            for id_ in {Digest(slot.task) for slot in slots if slot is not None}:
                yield id_, versions_opened(journal, id_, data)
