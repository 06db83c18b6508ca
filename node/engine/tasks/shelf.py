"""The files of tasks in the member's folder. Everything here survives a restart, and all methods block.

::

    inputs/<sha256>                  documents and files that runners need, of own and of others' tasks
    runs/<task>-<start>/result       what a range of items gave here, until its owner has judged it
    runs/<task>-<start>/held         the same, before the operator lets it leave
    runs/<task>-<start>/out/<i>/     files that an item wrote
    results/<task>/<start>           results of a range of an own task, with who ran it
    results/<task>/files/<item>/     files of an item
    results/<task>/result.json       what the task came to
"""

import hashlib
import json
import shutil
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from node.base.types import Digest, OrgId
from node.edge.storage.files import PRIVATE_MODE, make_private_folder, write_atomically
from node.engine.tasks.documents import Collected, Outcome, Results, read_results
from node.ledger.contracts.tasks import RangeId

SWEPT_AFTER_S = 3_600.0
RESULT = "result.json"
WITHHELD = "The owner of the data withheld the result."


class Shelf:
    """One member's files. Methods raise `OSError`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def input(self, digest: str) -> Path:
        """Where a document or file of this SHA-256 lies, if it is here."""
        return self._folder / "inputs" / digest

    def keep_input(self, content: bytes) -> str:
        """Keep a document or file. Returns its SHA-256 in hexadecimal."""
        digest = hashlib.sha256(content).hexdigest()
        self._write(self.input(digest), content)
        return digest

    def run_folder(self, place: RangeId) -> Path:
        """An empty folder for a range that begins here."""
        folder = self._run(place)
        shutil.rmtree(folder, ignore_errors=True)
        make_private_folder(folder / "out")
        return folder

    def drop_files(self, place: RangeId) -> None:
        """Delete the files that a range wrote: its owner could fetch them by their names."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self._run(place) / "out")

    def keep_run(self, place: RangeId, content: bytes, *, is_held: bool) -> None:
        """Keep what a range gave; `is_held` until the operator lets it leave."""
        self._write(self.held_result(place) if is_held else self.run_result(place), content)

    def run_result(self, place: RangeId) -> Path:
        """Where the document lies with what a range gave here, if it may leave."""
        return self._run(place) / "result"

    def held_result(self, place: RangeId) -> Path:
        """Where it lies as long as it waits for the operator."""
        return self._run(place) / "held"

    def waiting(self) -> list[RangeId]:
        """The ranges whose results wait for the operator."""
        names = (path.parent.name.split("-") for path in sorted(self._folder.glob("runs/*/held")))
        return [RangeId(Digest(bytes.fromhex(task)), int(start)) for task, start in names]

    def to_review(self, place: RangeId) -> list[dict[str, Any]]:
        """All that would leave of a result that waits: each item's value or failure, and where its files lie."""
        held = Results.model_validate_json(self.held_result(place).read_bytes())
        return [
            {
                "value": one.value,
                "failure": one.failure,
                "files": [str(self.run_file(place, at, name)) for name in one.files],
            }
            for at, one in enumerate(held.items)
        ]

    def release(self, place: RangeId) -> None:
        """Let a result leave that waited for the operator."""
        self.held_result(place).replace(self.run_result(place))

    def withhold(self, place: RangeId) -> None:
        """Give nothing in place of a result that waited for the operator."""
        held = Results.model_validate_json(self.held_result(place).read_bytes())
        nothing = [Outcome(seconds=one.seconds, failure=WITHHELD) for one in held.items]
        self.drop_files(place)
        self._write(self.run_result(place), Results(items=nothing).model_dump_json().encode())
        self.held_result(place).unlink()

    def run_file(self, place: RangeId, index: int, name: str) -> Path:
        """A file that an item of the range wrote."""
        return self._run(place) / "out" / str(index) / name

    def forget_run(self, place: RangeId) -> None:
        """Delete what a range left here."""
        shutil.rmtree(self._run(place), ignore_errors=True)

    def keep_results(self, place: RangeId, runner: OrgId, results: Results) -> None:
        """Keep what a range of an own task came to, in place of what another runner made of it."""
        kept = Collected(items=results.items, runner=runner)
        self._write(self.results(place.task) / f"{place.start:07}", kept.model_dump_json().encode())

    def adopt(self, place: RangeId, org: OrgId, count: int) -> Results:
        """Keep what a range of an own task gave at this member itself."""
        results = read_results(self.run_result(place).read_bytes(), count)
        for index, one in enumerate(results.items):
            for name in one.files:
                self.keep_file(place.task, place.start + index, name, self.run_file(place, index, name).read_bytes())
        self.keep_results(place, org, results)
        return results

    def keep_file(self, task: Digest, item: int, name: str, content: bytes) -> None:
        """Keep a file that an item of an own task wrote."""
        self._write(self.results(task) / "files" / str(item) / name, content)

    def forget_results(self, task: Digest, runner: OrgId) -> list[tuple[int, int]]:
        """Delete all that one member did for an own task. Returns the first item and the number of each range."""
        found = [(start, len(results.items)) for start, org, results in self.collected(task) if org == runner]
        for start, _ in found:
            (self.results(task) / f"{start:07}").unlink()
        return found

    def collected(self, task: Digest) -> Iterator[tuple[int, OrgId, Results]]:
        """The results of an own task so far: first item, who ran the range, results."""
        for path in sorted(self.results(task).glob("[0-9]*")):
            kept = Collected.model_validate_json(path.read_bytes())
            yield int(path.name), OrgId(kept.runner), kept

    def sweep(self, inputs: Collection[str], runs: Collection[RangeId]) -> None:
        """Delete what ended tasks left here. Named are the inputs and ranges that are still needed.

        New files stay for a while: a task's inputs are kept before it is on the ledger.
        """
        kept = {self.input(digest) for digest in inputs} | {self._run(place) for place in runs}
        old_s = time.time() - SWEPT_AFTER_S
        for path in [*self._folder.glob("inputs/*"), *self._folder.glob("runs/*")]:
            if path not in kept and path.stat().st_mtime < old_s:
                shutil.rmtree(path) if path.is_dir() else path.unlink()

    def results(self, task: Digest) -> Path:
        """The folder with an own task's results."""
        return self._folder / "results" / task.hex()

    def keep_end(self, task: Digest, content: dict[str, Any]) -> None:
        """Keep what an own task came to, where its user finds it."""
        self._write(self.results(task) / RESULT, json.dumps(content, indent=1).encode())

    def end(self, task: Digest) -> dict[str, Any] | None:
        """What an own task came to; None as long as it runs."""
        try:
            found: dict[str, Any] = json.loads((self.results(task) / RESULT).read_bytes())
        except FileNotFoundError:
            return None
        return found

    def begin(self, task: Digest) -> None:
        """Make the folder with an own task's results."""
        make_private_folder(self.results(task))

    def unfinished(self) -> set[Digest]:
        """The own tasks whose end has not been written."""
        folders = (path for path in self._folder.glob("results/*") if not (path / RESULT).exists())
        return {Digest(bytes.fromhex(path.name)) for path in folders}

    def _run(self, place: RangeId) -> Path:
        return self._folder / "runs" / f"{place.task.hex()}-{place.start:07}"

    def _write(self, path: Path, content: bytes) -> None:
        make_private_folder(path.parent)
        write_atomically(path, content, mode=PRIVATE_MODE)
