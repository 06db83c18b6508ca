"""Stores each item's outcome as it ends, so that it outlasts a crash, a stop and the other items of its range."""

import shutil
import threading
from collections import Counter, deque
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from node.base.types import Digest
from node.base.work import ItemResult
from node.engine.tasks.documents import DOCUMENT_BYTES_MAX, REMAINS, Outcome, outcome, write_results
from node.engine.tasks.links import link_files
from node.engine.tasks.store import TaskStore
from node.ledger.contracts import tasks
from node.ledger.contracts.contract import View
from node.ledger.contracts.tasks import RangeId, TaskState
from node.ledger.contracts.tasks.types import ITEMS_MAX

LOGS_CHARACTERS_MAX = 2 << 20
"""The total for the failed items of a range, and the same for its other items."""
LOG_DROPPED = "(The log was dropped, because the items of its range have printed too much.)"
ENVELOPE_BYTES = 100
"""What a results document needs besides its outcomes."""


class ItemJournal:
    """The outcomes of one running range. Methods other than `add` block, and raise `OSError`.

    The file is not synced. After a power loss, an item runs again if its line or one of its files is damaged.
    """

    def __init__(self, task_store: TaskStore, range_id: RangeId, *, is_stored: bool) -> None:
        """Without `is_stored`, outcomes stay in memory, and a restart runs the items again."""
        self._task_store = task_store
        self._range_id = range_id
        self._is_stored = is_stored
        self._ended: deque[tuple[ItemResult, Path]] = deque()
        self._writing = threading.Lock()
        self._logged: Counter[bool] = Counter()
        self.outcomes: dict[int, Outcome] = {}
        """By index in the range."""

    def open(self) -> None:
        """Load what an earlier run has stored, or else begin with an empty folder."""
        if self._is_stored:
            self.outcomes = read_journal(self._task_store, self._range_id)
        if not self.outcomes:
            self._task_store.run_folder(self._range_id)

    def add(self, result: ItemResult, files: Path) -> None:
        """Queue a result for `flush`. `files` is the folder of the files that the item wrote."""
        self._ended.append((result, files))

    @property
    def needs_flush(self) -> bool:
        """Whether results are queued, or a call of `flush` whose caller was cancelled is still writing."""
        return bool(self._ended) or self._writing.locked()

    def flush(self) -> None:
        """Move the queued items' files to the range's folder, and append their outcomes."""
        with self._writing:
            lines = []
            while self._ended:
                result, files = self._ended.popleft()
                ended = self.outcomes[result.index] = self._outcome(result, files)
                lines.append(ended.model_copy(update={"start": self._range_id.start + result.index}).encode())
            if lines and self._is_stored:
                self._task_store.cipher.append(self._task_store.run_journal(self._range_id), lines)

    def _outcome(self, result: ItemResult, files: Path) -> Outcome:
        digests = {}
        if result.files:
            target = self._task_store.run_file(self._range_id, result.index, "")
            shutil.rmtree(target, ignore_errors=True)
            files.rename(target)
            digests = {name: self._task_store.cipher.digest(target / name) for name in result.files}
        has_failed = result.failure is not None
        self._logged[has_failed] += len(result.log)
        if result.log and self._logged[has_failed] > LOGS_CHARACTERS_MAX:
            result = replace(result, log=LOG_DROPPED)
        return outcome(result, digests)


def read_journal(task_store: TaskStore, range_id: RangeId) -> dict[int, Outcome]:
    """The intact outcomes of a range, by index. Blocks, and raises `OSError`."""
    outcomes, cipher = {}, task_store.cipher
    with suppress(FileNotFoundError):
        for line in cipher.lines(task_store.run_journal(range_id)):
            with suppress(ValueError, OSError):
                stored = Outcome.model_validate_json(line)
                index = (stored.start or 0) - range_id.start
                files = {name: cipher.digest(task_store.run_file(range_id, index, name)) for name in stored.files}
                if files == stored.files:
                    outcomes[index] = stored.model_copy(update={"start": None})
    return outcomes


def has_remains(book: View, id_: Digest) -> bool:
    """Whether a task was stopped, so that its owner fetches the finished items of unfinished ranges.

    A range on a data set has one item, whose result leaves only as a reported one.
    """
    task = tasks.task(book, id_)
    return task is not None and not task.terms.sources and tasks.progress(book, id_).state is TaskState.STOPPED


def gather_remains(task_store: TaskStore, task: Digest) -> bytes:
    """A results document with the items that have ended here in a stopped task. Blocks, and raises `OSError`.

    It is stored with their files like the result of a range that starts at `REMAINS`. Only journals are read. Items on
    data sets have none, so no ledger can pass their results off as remains.
    """
    remains, ranges = RangeId(task, REMAINS), task_store.runs_of(task)
    if task_store.run_result(remains).exists():
        return task_store.cipher.read(task_store.run_result(remains))
    chosen: dict[int, tuple[Outcome, Path]] = {}
    size = ENVELOPE_BYTES
    for range_id in ranges:
        for index, ended in read_journal(task_store, range_id).items():
            start = range_id.start + index
            numbered, item = ended.model_copy(update={"start": start}), start % ITEMS_MAX
            size += len(numbered.encode()) + 1
            if size <= DOCUMENT_BYTES_MAX and (item not in chosen or chosen[item][0].failure is not None):
                chosen[item] = numbered, task_store.run_file(range_id, index, "")
    ordered = [chosen[item] for item in sorted(chosen)]
    content = write_results(ended for ended, _ in ordered)
    if ordered:
        for index, (ended, folder) in enumerate(ordered):
            link_files(folder, ended.files, task_store.run_file(remains, index, ""))
        task_store.keep_run(remains, content, is_held=False)
    return content
