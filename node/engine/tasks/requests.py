"""Task requests between members: runners fetch inputs from the owner, and the owner fetches their results."""

import asyncio
import hashlib
import json
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar

from node.base.ports import BulkRefused, StateReader
from node.base.types import Digest, OrgId, data_owner
from node.engine.exchange import Chunks, Served
from node.engine.tasks.documents import REMAINS, DocumentError
from node.engine.tasks.journal import gather_remains, has_remains
from node.engine.tasks.own_inputs import DataKeys
from node.engine.tasks.permissions import Permissions
from node.engine.tasks.store import TaskStore
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import view
from node.ledger.contracts.tasks import RangeId


@dataclass(frozen=True, slots=True)
class TaskInput:
    """Requests a task's inputs document or one of its files."""

    TAG: ClassVar[str] = "TaskInput"
    task: Digest
    content: Digest


@dataclass(frozen=True, slots=True)
class TaskResult:
    """Requests the results document of a range or, with the start `REMAINS`, of what is left of a stopped task."""

    TAG: ClassVar[str] = "TaskResult"
    task: Digest
    start: int


@dataclass(frozen=True, slots=True)
class TaskResultFile:
    """Requests a file that an item wrote. `index` is relative to the range."""

    TAG: ClassVar[str] = "TaskResultFile"
    task: Digest
    start: int
    index: int
    name: str


class Serving:
    """Serves these requests for one member."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        task_store: TaskStore,
        inputs_of: Callable[[Digest], frozenset[str]],
        permissions: Permissions,
        data_keys: DataKeys = tuple,
        is_running: Callable[[Digest], bool] = lambda _task: False,
    ) -> None:
        """`inputs_of` returns the digests of all inputs of one of this member's tasks."""
        self._org = org
        self._state = state
        self._task_store = task_store
        self._inputs_of = inputs_of
        self._permissions = permissions
        self._data_keys = data_keys
        self._is_running = is_running
        self._gathering = asyncio.Lock()

    def served(self) -> Iterable[Served[Any]]:
        return [
            Served(TaskInput, self._why_no_input, self._input),
            Served(TaskResult, self._why_no_result, self._result),
            Served(TaskResultFile, self._why_no_result, self._result_file),
        ]

    def _why_no_input(self, asker: OrgId, request: TaskInput) -> str | None:
        book = view(self._state, tasks.NAME)
        task = tasks.task(book, request.task)
        if task is None or task.owner != self._org or not tasks.is_active(book, request.task):
            return "this member has no active task with this id"
        if task.terms.sources and all(data_owner(source.data) != asker for source in task.terms.sources):
            return "only the owners of the task's datasets may fetch its inputs"
        # The document is available before a member takes items, because its operator must review the program.
        runner = tasks.runner(book, request.task, asker)
        if request.content != task.terms.inputs and (not runner.taken or runner.refused):
            return "only members that run the task's items may fetch its files"
        return None if request.content.hex() in self._inputs_of(request.task) else "the task has no such input"

    def _why_no_result(self, asker: OrgId, request: TaskResult | TaskResultFile) -> str | None:
        book = view(self._state, tasks.NAME)
        task = tasks.task(book, request.task)
        if task is None or task.owner != asker:
            return "only a task's owner may fetch its results"
        range_id = RangeId(request.task, request.start)
        if request.start == REMAINS:
            if not has_remains(book, request.task) or self._is_running(request.task):
                return "the task has not stopped here, or it runs on data sets"
            return self._permissions.why_not_granted(range_id, task)
        item_range = tasks.item_range(book, range_id)
        is_reported = item_range is not None and any(
            run.org == self._org and run.result is not None for run in item_range.runs
        )
        if not is_reported:
            return "this member has reported no such result"
        return self._permissions.why_not_sent(range_id, task, self._task_store.was_held)

    def _input(self, asker: OrgId, request: TaskInput) -> Chunks:
        return _file(partial(self._task_store.inputs.read, request.content.hex(), self._data_keys))

    def _result(self, asker: OrgId, request: TaskResult) -> Chunks:
        if request.start == REMAINS:
            return self._remains(request.task)
        path = self._task_store.run_result(RangeId(request.task, request.start))
        return _file(partial(self._task_store.cipher.read, path))

    async def _remains(self, task: Digest) -> Chunks:
        async with self._gathering:
            chunks = [chunk async for chunk in _file(partial(gather_remains, self._task_store, task))]
        yield chunks[0]

    async def _result_file(self, asker: OrgId, request: TaskResultFile) -> Chunks:
        try:
            content = await asyncio.to_thread(self._released_file, request)
        except (OSError, LookupError, ValueError) as error:
            raise BulkRefused("this member no longer has the file, or has not released it") from error
        yield content

    def _released_file(self, request: TaskResultFile) -> bytes:
        """Only what the released results list has passed the size limit and the review, whatever the ledger shows."""
        range_id, read = RangeId(request.task, request.start), self._task_store.cipher.read
        # This member wrote the document, so the quick parser is safe.
        items = json.loads(read(self._task_store.run_result(range_id)))["items"]
        listed = items[request.index]["files"][request.name]
        content = read(self._task_store.run_file(range_id, request.index, Path(request.name).name))
        if hashlib.sha256(content).hexdigest() != listed:
            raise ValueError("the file has changed since its release")
        return content


async def _file(read: Callable[[], bytes]) -> Chunks:
    """The file as one chunk. Raises `BulkRefused` if it is not here."""
    try:
        content = await asyncio.to_thread(read)
    except (OSError, DocumentError) as error:
        raise BulkRefused("this member no longer has the file") from error
    yield content
