"""Finds and deletes what the purge of a task covers. Functions block, and raise `OSError`.

A retry has copies of the earlier results and shares their inputs, so a task and all its retries are purged together.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from node.app.consent.entries.shown import id_in
from node.app.daemon.purge.files import Stored, delete
from node.base.codec import decode
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Journal, Kind, Name
from node.engine.tasks import TaskStore
from node.engine.tasks.items import with_earlier
from node.engine.tasks.store import SWEEP_AGE_S
from node.ledger.contracts.tasks import Propose


@dataclass(frozen=True, slots=True)
class TaskFiles:
    """What a member holds of a task and its retries."""

    tasks: tuple[Digest, ...]
    stored: list[Stored]
    waits_for: list[str]
    notes: list[str]


def task_files(store: TaskStore, journal: Journal, id_: Digest, active: Iterable[Digest]) -> TaskFiles:
    """`active` are this member's tasks that the ledger has not ended, or may not show yet."""
    first = with_earlier(store, id_)[0]
    family = {id_, *(task for task in store.own_tasks() if with_earlier(store, task)[0] == first)}
    # An interrupted purge may have deleted the result of a task, which then looks unfinished.
    running = {task for task in (*store.unfinished(), *active) if not store.is_purged(task)}
    others = {task: set(_inputs_of(store, journal, task)) for task in {*running, *store.retryable()} - family}
    inputs = dict.fromkeys(digest for task in sorted(family) for digest in _inputs_of(store, journal, task))
    unneeded = [digest for digest in inputs if not any(digest in needed for needed in others.values())]
    stored = [Stored(path, id_.hex(), "input") for path in store.inputs.copies(unneeded)]
    for task in sorted(family):
        stored += [Stored(path, task.hex(), content) for path, content in store.folders_of(task).items()]
    waits_for = [
        Message.of("task {id} to finish at this member", id=_named([task])) for task in sorted(family & running)
    ]
    return TaskFiles(tuple(sorted(family)), stored, waits_for, _notes(family - {id_}, set(inputs), others))


def delete_task_files(store: TaskStore, files: TaskFiles) -> None:
    """Mark the tasks as purged, and delete their files."""
    for task in files.tasks:
        store.mark_purged(task)
        # The task engine may be deleting these too, which `delete` would report as an error.
        store.forget_task(task, runs=True)
        store.forget_range_files(task)
    delete(files.stored)


def unsettled_tasks(journal: Journal, now_ms: int) -> list[Digest]:
    """The tasks that this member has proposed recently, and that have not ended. Their blocks may be yet to come."""
    permits = (permit for permit in journal.unfinished() if permit.name.kind is Kind.TASK)
    return [id_in(permit.name.subject) for permit in permits if permit.time_ms > now_ms - SWEEP_AGE_S * 1000]


def interrupted_purges(store: TaskStore) -> list[Digest]:
    """The purged tasks that still have a folder. Their inputs are deleted first."""
    marks = store.folder.glob(f"purged/{'[0-9a-f]' * 64}")
    return [task for task in (id_in(mark.name) for mark in marks) if store.folders_of(task)]


def _inputs_of(store: TaskStore, journal: Journal, task: Digest) -> list[str]:
    """From the journal, because another member's task, or a forged one, can name any document."""
    permit = journal.last(Name.of(Kind.TASK, task))
    if permit is None:
        return []
    return store.inputs.digests(decode(Propose, permit.terms).inputs)


def _notes(relatives: set[Digest], inputs: set[str], others: Mapping[Digest, set[str]]) -> list[str]:
    notes = []
    if relatives:
        notes.append(
            Message.of("A task is purged together with its retries, so this includes: {ids}.", ids=_named(relatives))
        )
    if sharing := [task for task, needed in others.items() if needed & inputs]:
        notes.append(
            Message.of("Some inputs stay until these other tasks succeed or are purged: {ids}.", ids=_named(sharing))
        )
    return notes


def _named(tasks: Iterable[Digest]) -> str:
    return ", ".join(task.hex()[:12] for task in sorted(tasks))
