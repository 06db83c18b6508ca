"""What members ask of each other for tasks: inputs from the owner, results from the runner."""

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.base.ports import BulkRefused, StateReader
from node.base.types import Digest, OrgId, data_owner
from node.engine.exchange import Chunks, Served
from node.engine.tasks.store import TaskStore
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import RangeId


@dataclass(frozen=True, slots=True)
class TaskInput:
    """A document or file that a task's runners need."""

    task: Digest
    content: Digest


@dataclass(frozen=True, slots=True)
class TaskResult:
    """What a range gave."""

    task: Digest
    start: int


@dataclass(frozen=True, slots=True)
class TaskResultFile:
    """A file that an item wrote; `index` counts within the range."""

    task: Digest
    start: int
    index: int
    name: str


class Serving:
    """Answers these requests for one member."""

    def __init__(
        self, org: OrgId, state: StateReader, task_store: TaskStore, inputs_of: Callable[[Digest], frozenset[str]]
    ) -> None:
        """`inputs_of` gives the digests of all that runners of an own task need."""
        self._org = org
        self._state = state
        self._task_store = task_store
        self._inputs_of = inputs_of

    def served(self) -> Iterable[Served[Any]]:
        """See `Capability`."""
        return [
            Served(TaskInput, self._why_no_input, self._input),
            Served(TaskResult, self._why_no_result, self._result),
            Served(TaskResultFile, self._why_no_result, self._result_file),
        ]

    def _why_no_input(self, asker: OrgId, asked: TaskInput) -> str | None:
        book = view(self._state, tasks.NAME)
        found = tasks.task(book, asked.task)
        if found is None or found.owner != self._org or not tasks.is_active(book, asked.task):
            return "this member has no such task now"
        if found.terms.sources and all(data_owner(source.data) != asker for source in found.terms.sources):
            return "only the owners of the task's data sets get its inputs"
        # An operator reads the program, which is in the document, before the member takes any items.
        runner = tasks.runner(book, asked.task, asker)
        if asked.content != found.terms.inputs and (not runner.taken or runner.refused):
            return "only members that run the task's items get its files"
        return None if asked.content.hex() in self._inputs_of(asked.task) else "the task has no such input"

    def _why_no_result(self, asker: OrgId, asked: TaskResult | TaskResultFile) -> str | None:
        book = view(self._state, tasks.NAME)
        found = tasks.task(book, asked.task)
        if found is None or found.owner != asker:
            return "only a task's owner gets its results"
        place = tasks.item_range(book, RangeId(asked.task, asked.start))
        is_reported = place is not None and any(run.org == self._org and run.result is not None for run in place.runs)
        return None if is_reported else "this member has reported no such result"

    def _input(self, asker: OrgId, asked: TaskInput) -> Chunks:
        return _file(self._task_store.input(asked.content.hex()))

    def _result(self, asker: OrgId, asked: TaskResult) -> Chunks:
        return _file(self._task_store.run_result(RangeId(asked.task, asked.start)))

    def _result_file(self, asker: OrgId, asked: TaskResultFile) -> Chunks:
        return _file(self._task_store.run_file(RangeId(asked.task, asked.start), asked.index, Path(asked.name).name))


async def _file(path: Path) -> Chunks:
    """The file as one chunk. Raises `BulkRefused` if it is not here."""
    try:
        content = await asyncio.to_thread(path.read_bytes)
    except OSError as error:
        raise BulkRefused("this member no longer has it") from error
    yield content
