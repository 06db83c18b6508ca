"""Gets what a task's runners need: the document with program and items, and the files that it names."""

import asyncio
import json
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from node.base.types import Digest, OrgId
from node.engine.exchange import Fetcher, File, Search
from node.engine.tasks.documents import (
    DOCUMENT_BYTES_MAX,
    INPUT_FILE_BYTES_MAX,
    INPUT_FILES_BYTES_MAX,
    DocumentError,
    Inputs,
    read_inputs,
)
from node.engine.tasks.requests import TaskInput
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.tasks import Task

READ_MAX = 16
READ_BYTES_MAX = 4 << 20
"""Number and total size of the documents that are kept in memory. The latest one is kept whatever its size."""


class InputStore:
    """Reads the inputs of tasks from disk, and fetches missing ones from the task's owner."""

    def __init__(
        self, org: OrgId, task_store: TaskStore, fetcher: Fetcher, task_of: Callable[[Digest], Task | None]
    ) -> None:
        self._org = org
        self._task_store = task_store
        self._fetcher = fetcher
        self._task_of = task_of
        self._documents: dict[Digest, tuple[Inputs, int]] = {}
        """By task, with their sizes."""
        self._digests: dict[Digest, frozenset[str]] = {}
        self._reading: defaultdict[OrgId, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One document of each owner at a time, so that many tasks cannot multiply the memory that one takes."""

    async def get(self, id_: Digest, task: Task) -> Inputs:
        """The document of a task. Raises `DocumentError`, `OSError`, `CorruptSources`."""
        found, _ = self._documents.get(id_) or await self._read(id_, task)
        # Checked at each call: permission is given by the ledger's terms, not by the document.
        if found.program.digest != task.terms.program.hex():
            raise DocumentError("its program is another one than on the ledger")
        if found.items is not None and len(found.items) != task.terms.items:
            raise DocumentError(f"it has {len(found.items)} items, and the ledger says {task.terms.items}")
        return found

    async def files(self, id_: Digest, task: Task, wanted: Mapping[str, str]) -> Mapping[str, Path]:
        """Files of a task, by name; `wanted` has their SHA-256. Raises `DocumentError`, `OSError`, `CorruptSources`."""
        found, size = {}, 0
        for name, digest in wanted.items():
            found[name] = await self._content(id_, task, Digest(bytes.fromhex(digest)), INPUT_FILE_BYTES_MAX)
            size += found[name].stat().st_size
            if size > INPUT_FILES_BYTES_MAX:
                raise DocumentError(f"an item's files have more than {INPUT_FILES_BYTES_MAX >> 30} GiB together")
        return found

    def digests(self, id_: Digest) -> frozenset[str]:
        """The SHA-256 of all inputs of an own task; none if its document is not here."""
        task = self._task_of(id_)
        if task is None or task.owner != self._org:
            return frozenset()
        if id_ not in self._digests:
            document = task.terms.inputs.hex()
            try:
                # This member wrote it, so the quick parser is safe.
                files = json.loads(self._task_store.input(document).read_bytes()).get("files", {})
                self._digests[id_] = frozenset((document, *files.values()))
            except (OSError, ValueError, AttributeError, TypeError, RecursionError):
                return frozenset()
        return self._digests[id_]

    def retain(self, tasks: Collection[Digest]) -> None:
        """Free the memory of all other tasks."""
        self._documents = {id_: entry for id_, entry in self._documents.items() if id_ in tasks}
        self._digests = {id_: digests for id_, digests in self._digests.items() if id_ in tasks}

    async def _read(self, id_: Digest, task: Task) -> tuple[Inputs, int]:
        async with self._reading[task.owner]:
            if id_ in self._documents:
                return self._documents[id_]
            path = await self._content(id_, task, task.terms.inputs, DOCUMENT_BYTES_MAX)
            inputs = await asyncio.to_thread(lambda: read_inputs(path.read_bytes(), task.terms.items))
        entry = self._documents[id_] = inputs, path.stat().st_size
        while len(self._documents) > READ_MAX or (
            len(self._documents) > 1 and sum(size for _, size in self._documents.values()) > READ_BYTES_MAX
        ):
            del self._documents[next(iter(self._documents))]
        return entry

    async def _content(self, id_: Digest, task: Task, digest: Digest, bytes_max: int) -> Path:
        is_own = task.owner == self._org
        path = self._task_store.input(digest.hex()) if is_own else self._task_store.received(id_, digest.hex())
        if not path.exists():
            if is_own:
                raise DocumentError(f"{path} is gone: stop the task and run it again")
            piece = File(TaskInput(id_, digest), digest, bytes_max)
            await self._fetcher.fetch(Search(piece, lambda: [task.owner]))
            await asyncio.to_thread(lambda: self._task_store.keep_received(id_, digest.hex(), piece.content))
        return path
