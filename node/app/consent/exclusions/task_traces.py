"""What tasks have stored from retired versions: an erasure deletes their files, and lists their finished results."""

import shutil
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from node.app.consent.datasets.lineage import retiring_data_set
from node.app.consent.entries.task_versions import tasks_that_read
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.engine.tasks import TaskStore
from node.engine.tasks.items import with_earlier

_RANGES = f"{'[0-9]' * 7}*"


@dataclass(frozen=True, slots=True)
class TaskTraces:
    """What this member has of a task that has read a retired version or a copy of one, or of its retry."""

    task: Digest
    files: tuple[Path, ...]
    """The logs, the held and unsent results, and the records of the items' attempts."""
    results: Path | None
    """The results folder, if the task is this member's."""
    is_running: bool
    recipients: tuple[str, ...]
    """Who gets the results, if the task is another member's."""

    @property
    def name(self) -> str:
        """How people name the task."""
        return self.task.hex()[:12]

    def delete(self) -> None:
        """Delete `files`. Blocks, and raises `OSError`."""
        for path in self.files:
            # The daemon may be deleting it too, so only what then remains is an error.
            shutil.rmtree(path, ignore_errors=True)
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink(missing_ok=True)


def task_traces(folder: Folder, data_sets: Collection[str]) -> Iterator[TaskTraces]:
    """The tasks that have read a retired version of these data sets. Blocks, and raises `OSError`."""
    store = TaskStore(folder.tasks)
    readers: dict[Digest, tuple[str, ...]] = {}
    for task, roots, recipients in tasks_that_read(journal_of(folder).read(), data_sets):
        # A stored entry may lack the version, and some copies have none.
        if not roots or any(retiring_data_set(folder, root) for root in roots):
            readers[task] = recipients
    retries = {task for task in store.own_tasks() if readers.keys() & with_earlier(store, task)}
    for task in sorted(readers.keys() | retries):
        results, is_running = store.results(task), store.is_unfinished(task)
        files = [path for path in store.folders_of(task) if path.parent.name in ("logs", "runs")]
        if not is_running:
            files += [*results.glob(_RANGES), *results.glob("ranges")]
        yield TaskTraces(task, tuple(files), results if results.exists() else None, is_running, readers.get(task, ()))


def running_notes(traces: Collection[TaskTraces]) -> Iterator[str]:
    """Why the collected items of this member's unfinished tasks stay."""
    for each in (each for each in traces if each.is_running):
        yield Message.of(
            "Task {id} has read excluded persons, and has not ended. To delete its results, run: {lepton task stop} "
            "{id}, and then: {lepton purge} {id}",
            id=each.name,
        )


def result_notes(traces: Collection[TaskTraces]) -> Iterator[str]:
    """The finished results, which users' programs read, and those that other members have."""
    for each in (each for each in traces if each.results is not None and not each.is_running):
        yield (
            Message.of(
                "The results of task {id} in {folder} were computed from excluded persons, and may quote them. To "
                "delete them, run: {lepton purge} {id}",
                id=each.name,
                folder=each.results,
            )
        )
    for each in traces:
        for org in each.recipients:
            yield (
                Message.of(
                    "{org} may have received results of its task {id}, which were computed from excluded "
                    "persons, and may quote them. Ask it to purge that task.",
                    org=org,
                    id=each.name,
                )
            )
