"""Persistent storage for task inputs and results in the member's folder. All methods block.

::

    inputs/<sha256>                  the input documents and files of this member's tasks
    origins/<sha256>                 the sizes and digests of the files behind such a document, before any was split
    received/<task>/<sha256>         the inputs of another member's task, until it ends
    runs/<task>-<start>/result       the results of a range that ran here, until the task's owner has verified them
    runs/<task>-<start>/held         the same, while they await the operator's review
    runs/<task>-<start>/out/<i>/     files that an item wrote
    held/<task>                      empty; the task has had results to review here
    staging/<random>/                results and files that are not verified yet, and the values for `combine`
    results/<task>/<start>           the results and the runner of a range of this member's task
    results/<task>/files/<item>/     files of an item
    results/<task>/faults/<org>      why this runner's result was rejected; it may quote values
    results/<task>/unreproducible    exists if an item gave different results when it was repeated here
    results/<task>/result.json       the final result
"""

import hashlib
import json
import re
import secrets
import shutil
import threading
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from node.base.jsonreader import JsonArray
from node.base.types import Digest, OrgId
from node.edge.storage.files import OS_FILES, PRIVATE_MODE, make_private_folder, write_atomically
from node.engine.tasks.documents import (
    Outcome,
    Results,
    read_collected,
    read_results,
    without_time,
    write_collected,
    write_results,
)
from node.engine.tasks.summary import with_verdict
from node.ledger.contracts.tasks import RangeId

SWEEP_AGE_S = 3_600.0
RESULT = "result.json"
STAGED = "outcomes"
UNREPRODUCIBLE = "unreproducible"
WITHHELD = "The owner of the data withheld the result."


class TaskStore:
    """One member's task files. Methods raise `OSError`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._replacing = threading.Lock()
        """Two members may have run the same range: its outcomes and its files must come from one of them."""

    def input(self, digest: str) -> Path:
        """The path of the input with this SHA-256, for this member's tasks."""
        return self._folder / "inputs" / digest

    def keep_input(self, content: bytes) -> str:
        """Store an input. Returns its SHA-256 in hexadecimal."""
        digest = hashlib.sha256(content).hexdigest()
        self._write(self.input(digest), content)
        return digest

    def input_digests(self, document: Digest) -> list[str]:
        """The SHA-256 of each file that one of this member's documents lists, then its own. Empty if it is missing."""
        try:
            # This member wrote it, so the quick parser is safe.
            files = json.loads(self.input(document.hex()).read_bytes()).get("files", {})
            return list(dict.fromkeys([*files.values(), document.hex()]))
        except (OSError, ValueError, AttributeError, TypeError, RecursionError):
            return []

    def keep_origins(self, document: Digest, files: Collection[tuple[int, Digest]]) -> None:
        """Store the size and SHA-256 of each file from which a task's inputs were made."""
        lines = [f"{size} {digest.hex()}\n" for size, digest in sorted({*files, *self.origins(document)})]
        if lines:
            self._write(self._folder / "origins" / document.hex(), "".join(lines).encode())

    def origins(self, document: Digest) -> list[tuple[int, Digest]]:
        """What `keep_origins` has stored for the inputs document with this SHA-256."""
        path = self._folder / "origins" / document.hex()
        try:
            lines = path.read_text().splitlines()
            return [(int(size), Digest(bytes.fromhex(digest))) for size, digest in map(str.split, lines)]
        except FileNotFoundError:
            return []
        except ValueError as error:
            raise OSError(f"{path} is damaged: delete it, and run the task again") from error

    def received(self, task: Digest, digest: str) -> Path:
        """The path of another member's document or file. Tasks share none: knowing a digest must give no access."""
        return self._folder / "received" / task.hex() / digest

    def keep_received(self, task: Digest, digest: str, content: bytes) -> None:
        """Store an input of another member's task."""
        self._write(self.received(task, digest), content)

    def document(self, task: Digest, digest: str) -> bytes:
        """The inputs document of any member's task. Raises `FileNotFoundError`."""
        received = self.received(task, digest)
        return (received if received.exists() else self.input(digest)).read_bytes()

    def stored_tasks(self) -> set[Digest]:
        """The tasks that have received inputs or the results of a range here."""
        return _tasks_of([*self._folder.glob("received/*"), *self._folder.glob("runs/*")])

    def forget_task(self, task: Digest, *, runs: bool) -> None:
        """Delete the inputs received for a task and, with `runs`, the results of its ranges."""
        for folder in [self.received(task, ""), *(self._folder.glob(f"runs/{task.hex()}-*") if runs else ())]:
            shutil.rmtree(folder, ignore_errors=True)

    def run_folder(self, range_id: RangeId) -> Path:
        """Create an empty folder for a range that is about to run."""
        folder = self._run(range_id)
        shutil.rmtree(folder, ignore_errors=True)
        make_private_folder(folder / "out")
        return folder

    def drop_files(self, range_id: RangeId) -> None:
        """Delete the files that a range wrote: its owner could fetch them by their names."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self._run(range_id) / "out")

    def keep_run(self, range_id: RangeId, content: bytes, *, is_held: bool) -> None:
        """Store a range's results. With `is_held`, they await the operator's review."""
        if is_held:
            self._write(self._folder / "held" / range_id.task.hex(), b"")
        self._write(self.held_result(range_id) if is_held else self.run_result(range_id), content)
        if is_held:
            self._write(self._review_marker(range_id), b"")

    def mark_listed(self, range_id: RangeId, person: str) -> None:
        """Note that a person was shown a held result. That outlasts the result."""
        marker = self._listing(range_id.task, person) / str(range_id.start)
        if not marker.exists():
            self._write(marker, b"")

    def is_unread(self, range_id: RangeId, person: str) -> bool:
        """Whether a result has arrived since a person listed the task's results.

        One who never listed them may have done so under another name, or may rely on any of those who have.
        """
        own = self._listing(range_id.task, person)
        listings = [own] if own.exists() else own.parent.glob("*")
        return not all((listing / str(range_id.start)).exists() for listing in listings)

    def _listing(self, task: Digest, person: str) -> Path:
        return self._folder / "listed" / task.hex() / hashlib.sha256(person.encode()).hexdigest()

    def was_held(self, range_id: RangeId) -> bool:
        """Whether a range has had a result to review, even if that is deleted."""
        return self._review_marker(range_id).exists()

    def _review_marker(self, range_id: RangeId) -> Path:
        return self._folder / "held-ranges" / self._run(range_id).name

    def run_result(self, range_id: RangeId) -> Path:
        """The path of a range's released results."""
        return self._run(range_id) / "result"

    def held_result(self, range_id: RangeId) -> Path:
        """The path of a range's results while they await review."""
        return self._run(range_id) / "held"

    def waiting(self) -> list[RangeId]:
        """The ranges whose results await review."""
        names = (path.parent.name.split("-", 1) for path in sorted(self._folder.glob("runs/*/held")))
        return [RangeId(Digest(bytes.fromhex(task)), int(start)) for task, start in names]

    def ever_held(self) -> set[Digest]:
        """The tasks that have or have had results to review."""
        return _tasks_of(list(self._folder.glob("held/*"))) | {range_id.task for range_id in self.waiting()}

    def to_review(self, range_id: RangeId) -> list[dict[str, Any]]:
        """What releasing a held result would disclose: each item's value or failure, and the paths of its files."""
        return [
            {
                "value": outcome.value,
                "failure": outcome.failure,
                "files": [str(self.run_file(range_id, index, name)) for name in outcome.files],
            }
            for index, outcome in enumerate(self._held(range_id))
        ]

    def release(self, range_id: RangeId) -> None:
        """Release a held result to the task's owner."""
        self._end_review(range_id, self._held(range_id))

    def withhold(self, range_id: RangeId) -> None:
        """Replace a held result with a failure for each item, and delete its files."""
        withheld = [Outcome(seconds=0, failure=WITHHELD)] * len(self._held(range_id))
        self.drop_files(range_id)
        self._end_review(range_id, withheld)

    def run_file(self, range_id: RangeId, index: int, name: str) -> Path:
        """A file that an item of the range wrote."""
        return self._run(range_id) / "out" / str(index) / name

    def forget_run(self, range_id: RangeId) -> None:
        """Delete a range's results and files."""
        shutil.rmtree(self._run(range_id), ignore_errors=True)

    def new_stage(self) -> Path:
        """An empty folder on the same file system as the results. The caller deletes it."""
        stage = self._folder / "staging" / secrets.token_hex(8)
        make_private_folder(stage)
        return stage

    def stage_file(self, stage: Path, item: int, name: str, content: bytes) -> None:
        """Stage a file that an item wrote."""
        self._write(stage / str(item) / name, content)

    def stage_results(self, stage: Path, runner: OrgId, outcomes: JsonArray[Outcome]) -> None:
        """Stage the outcomes of a range."""
        self._write(stage / STAGED, write_collected(runner, outcomes))

    def keep_results(self, range_id: RangeId, count: int, stage: Path) -> None:
        """Commit a staged range with its files, unless the range has results from a runner that was not rejected.

        Those stay untouched: the ledger may have accepted them, and the task may have ended and be reading them.
        """
        results, path = self.results(range_id.task), self._collected(range_id)
        with self._replacing:
            make_private_folder(results)
            if path.exists():
                runner, _ = read_collected(path.read_bytes())
                if runner not in self.faults(range_id.task):
                    return
                self._forget_files(range_id, count)
            for folder in stage.glob("[0-9]*"):
                make_private_folder(results / "files")
                shutil.rmtree(results / "files" / folder.name, ignore_errors=True)
                folder.rename(results / "files" / folder.name)
            if (results / "files").exists():
                OS_FILES.sync_folder(results / "files")
            (stage / STAGED).rename(path)
            OS_FILES.sync_folder(results)

    def adopt(self, range_id: RangeId, org: OrgId, count: int) -> list[str | None]:
        """Commit a range of this member's task that ran locally. Returns each item's failure, or None."""
        outcomes, failures = read_results(self.run_result(range_id).read_bytes(), count), []
        stage = self.new_stage()
        try:
            for index, outcome in enumerate(outcomes):
                failures.append(outcome.failure)
                for name in outcome.files:
                    self.stage_file(
                        stage, range_id.start + index, name, self.run_file(range_id, index, name).read_bytes()
                    )
            self.stage_results(stage, org, outcomes)
            self.keep_results(range_id, count, stage)
        finally:
            shutil.rmtree(stage, ignore_errors=True)
        return failures

    def ranges_of(self, task: Digest, runner: OrgId) -> list[tuple[int, int]]:
        """The (start, count) of each range whose stored results are this runner's."""
        return [(start, len(outcomes)) for start, org, outcomes in self.collected(task) if org == runner]

    def forget_rejected(self, task: Digest) -> None:
        """Delete the results of rejected runners that no other run has replaced."""
        with self._replacing:
            for runner in self.faults(task):
                for start, count in self.ranges_of(task, OrgId(runner)):
                    self._forget_files(RangeId(task, start), count)
                    self._collected(RangeId(task, start)).unlink()

    def collected(self, task: Digest) -> Iterator[tuple[int, OrgId, JsonArray[Outcome]]]:
        """The results collected so far, as (start, runner, outcomes) for each range."""
        for path in sorted(self.results(task).glob("[0-9]" * 7)):
            runner, outcomes = read_collected(path.read_bytes())
            yield int(path.name), OrgId(runner), outcomes

    def keep_fault(self, task: Digest, runner: OrgId, details: str) -> None:
        """Record why a runner's result was rejected."""
        self._write(self.results(task) / "faults" / runner, details.encode())

    def faults(self, task: Digest) -> dict[str, str]:
        """The rejected runners, with the details that are not on the ledger."""
        # Names that begin with a dot are unfinished writes.
        return {path.name: path.read_text("utf-8") for path in sorted(self.results(task).glob("faults/[!.]*"))}

    def with_faults(self, task: Digest, reasons: Mapping[str, str]) -> dict[str, str]:
        """The ledger's reasons for leaving members out of a task, with the rejections that are stored here."""
        return {**reasons, **self.faults(task)}

    def mark_unreproducible(self, task: Digest) -> None:
        """Record that a task's results cannot be verified by rerunning items."""
        self._write(self.results(task) / UNREPRODUCIBLE, b"")

    def is_unreproducible(self, task: Digest) -> bool:
        """Whether `mark_unreproducible` was called for the task."""
        return (self.results(task) / UNREPRODUCIBLE).exists()

    def sweep(self, inputs: Collection[str], runs: Collection[RangeId]) -> None:
        """Delete the inputs and runs that are not listed as still needed.

        Recent files are kept, because a task's inputs are stored before the task is on the ledger.
        """
        kept = {self.input(digest) for digest in inputs} | {self._run(range_id) for range_id in runs}
        old_s = time.time() - SWEEP_AGE_S
        for path in [*self._folder.glob("inputs/*"), *self._folder.glob("runs/*")]:
            # The cleanup of an ended task may delete it concurrently.
            with suppress(FileNotFoundError):
                if path not in kept and path.stat().st_mtime < old_s:
                    shutil.rmtree(path) if path.is_dir() else path.unlink()

    def clear_stages(self) -> None:
        """Delete the staging folders that a killed daemon left behind."""
        shutil.rmtree(self._folder / "staging", ignore_errors=True)

    def results(self, task: Digest) -> Path:
        """The results folder of one of this member's tasks."""
        return self._folder / "results" / task.hex()

    def keep_end(self, task: Digest, content: dict[str, Any]) -> None:
        """Write a task's result.json."""
        self._write(self.results(task) / RESULT, json.dumps(with_verdict(content), indent=1).encode())

    def end(self, task: Digest) -> dict[str, Any] | None:
        """A task's final result, or None while it is running."""
        try:
            result: dict[str, Any] = json.loads((self.results(task) / RESULT).read_bytes())
        except FileNotFoundError:
            return None
        # Files of earlier releases lack these keys.
        return with_verdict({"unreproducible": False, **result})

    def begin(self, task: Digest) -> None:
        """Create a task's results folder."""
        make_private_folder(self.results(task))

    def unfinished(self) -> set[Digest]:
        """This member's tasks that have no result.json yet."""
        return _tasks_of([path for path in self._folder.glob("results/*") if not (path / RESULT).exists()])

    def _held(self, range_id: RangeId) -> list[Outcome]:
        return Results.model_validate_json(self.held_result(range_id).read_bytes()).items

    def _end_review(self, range_id: RangeId, outcomes: list[Outcome]) -> None:
        # Earlier releases held results with their running times.
        self._write(self.run_result(range_id), write_results([without_time(item) for item in outcomes]))
        self.held_result(range_id).unlink(missing_ok=True)

    def _forget_files(self, range_id: RangeId, count: int) -> None:
        results = self.results(range_id.task)
        if (results / "files").exists():
            for item in range(range_id.start, range_id.start + count):
                shutil.rmtree(results / "files" / str(item), ignore_errors=True)

    def _collected(self, range_id: RangeId) -> Path:
        return self.results(range_id.task) / f"{range_id.start:07}"

    def _run(self, range_id: RangeId) -> Path:
        return self._folder / "runs" / f"{range_id.task.hex()}-{range_id.start:07}"

    def _write(self, path: Path, content: bytes) -> None:
        make_private_folder(path.parent)
        write_atomically(path, content, mode=PRIVATE_MODE)


def _tasks_of(paths: Collection[Path]) -> set[Digest]:
    """The task ids with which these names begin. File browsers leave other files behind."""
    matches = (re.match("[0-9a-f]{64}", path.name) for path in paths)
    return {Digest(bytes.fromhex(match[0])) for match in matches if match is not None}
