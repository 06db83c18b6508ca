"""Finds the approvals on which a task's outputs depend. Functions block, and raise `OSError`."""

from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.engine.tasks.items import with_earlier
from node.engine.tasks.store import TaskStore


def approvals_behind(folder: Folder, task: Digest) -> list[Name]:
    """That of the task, and those of the tasks whose results it has taken over as a retry."""
    journal = journal_of(folder).read()
    permits = (journal.last(Name.of(Kind.TASK, id_)) for id_ in with_earlier(TaskStore(folder.tasks), task))
    return [name for permit in permits if permit is not None for name in permit.requires if name.kind is Kind.RUN]


def is_withheld(folder: Folder, task: Digest) -> bool:
    """Whether one of those was taken back. An approval that has ended with its task still covers the outputs."""
    journal = journal_of(folder).read()
    return any(journal.stop(name) is not None for name in approvals_behind(folder, task))
