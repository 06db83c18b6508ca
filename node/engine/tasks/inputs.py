"""Gets what a task's runners need: the document with program and items, and the files that it names."""

import asyncio
from collections.abc import Callable, Mapping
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
from node.engine.tasks.shelf import Shelf
from node.ledger.contracts.tasks import Task

READ_MAX = 16
"""Documents that are kept in memory."""


class InputStore:
    """Reads the inputs of tasks from disk, and fetches missing ones from the task's owner."""

    def __init__(self, org: OrgId, shelf: Shelf, fetcher: Fetcher, task_of: Callable[[Digest], Task | None]) -> None:
        self._org = org
        self._shelf = shelf
        self._fetcher = fetcher
        self._task_of = task_of
        self._documents: dict[Digest, Inputs] = {}

    async def get(self, id_: Digest, task: Task) -> Inputs:
        """The document of a task. Raises `DocumentError`, `OSError`, `Liars`."""
        digest = task.terms.inputs
        found = self._documents.get(digest)
        if found is None:
            content = await self._content(id_, task, digest, DOCUMENT_BYTES_MAX)
            found = self._remember(digest, await asyncio.to_thread(lambda: read_inputs(content.read_bytes())))
        # Checked at each call: permission is given by the ledger's terms, and two tasks may name one document.
        if found.program.digest != task.terms.program.hex():
            raise DocumentError("its program is another one than on the ledger")
        if found.items is not None and len(found.items) != task.terms.items:
            raise DocumentError(f"it has {len(found.items)} items, and the ledger says {task.terms.items}")
        return found

    async def files(self, id_: Digest, task: Task, wanted: Mapping[str, str]) -> Mapping[str, Path]:
        """Files of a task, by name; `wanted` has their SHA-256. Raises `DocumentError`, `OSError`, `Liars`."""
        found, size = {}, 0
        for name, digest in wanted.items():
            found[name] = await self._content(id_, task, Digest(bytes.fromhex(digest)), INPUT_FILE_BYTES_MAX)
            size += found[name].stat().st_size
            if size > INPUT_FILES_BYTES_MAX:
                raise DocumentError(f"an item's files have more than {INPUT_FILES_BYTES_MAX >> 30} GiB together")
        return found

    def digests(self, id_: Digest) -> frozenset[str]:
        """The SHA-256 of all inputs of a task; none if its document is not here."""
        task = self._task_of(id_)
        if task is None:
            return frozenset()
        try:
            found = self._documents.get(task.terms.inputs) or read_inputs(
                self._shelf.input(task.terms.inputs.hex()).read_bytes()
            )
        except (DocumentError, OSError):
            return frozenset()
        self._remember(task.terms.inputs, found)
        return frozenset((task.terms.inputs.hex(), *found.files.values()))

    def _remember(self, digest: Digest, found: Inputs) -> Inputs:
        self._documents[digest] = found
        if len(self._documents) > READ_MAX:
            del self._documents[next(iter(self._documents))]
        return found

    async def _content(self, id_: Digest, task: Task, digest: Digest, bytes_max: int) -> Path:
        path = self._shelf.input(digest.hex())
        if not path.exists():
            if task.owner == self._org:
                raise DocumentError(f"{path} is gone: stop the task and run it again")
            piece = File(TaskInput(id_, digest), digest, bytes_max)
            await self._fetcher.fetch(Search(piece, lambda: [task.owner]))
            await asyncio.to_thread(self._shelf.keep_input, piece.content)
        return path
