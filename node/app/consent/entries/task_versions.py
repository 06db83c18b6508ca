"""The versions that a task may read, and the tasks that have read a version."""

from collections.abc import Collection, Iterator
from typing import NamedTuple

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


class Reading(NamedTuple):
    """A task's use of one data set."""

    task: Digest
    roots: list[Digest]
    """The fingerprints of the versions; empty if they are unknown."""
    recipients: tuple[str, ...] = ()
    """The other members that get the task's results."""


def tasks_that_read(journal: Journal, data_sets: Collection[str]) -> Iterator[Reading]:
    """Any member's tasks on these data sets, and this member's tasks with a copy of one among their files."""
    for permit in journal.permits(Kind.GRANT, Kind.TASK, stopped=True):
        for copy in journal.lineage.copies(permit.name.id):
            if copy.data in data_sets and permit.name.kind is Kind.TASK:
                yield Reading(Digest(bytes.fromhex(permit.name.subject)), [copy.root] if copy.root else [])
        recipients = tuple(permit.orgs) if permit.name.kind is Kind.GRANT else ()
        for data in set(permit.data).intersection(data_sets):
            slots = (TaskSlot.parse(release.slot) for release in journal.releases(permit.name))
            for id_ in {Digest(slot.task) for slot in slots if slot is not None}:
                yield Reading(id_, versions_opened(journal, id_, data), recipients)
