"""Records a tree job's progress for display. The ledger counts only its sums, and its states are encrypted.

Rounds are the job's own boosting rounds, without those of a model that it continues. Nothing depends on these files,
so they are not synced, and a damaged one reads as absent.
"""

import json
import os
from contextlib import suppress
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from typing import Final

from pydantic import TypeAdapter

from node.base.atomic_files import atomic_write
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.base.types import Digest
from node.edge.storage.files import PRIVATE_MODE, make_private_folder
from node.engine.training.files import job_folder
from node.learning.spec.forest import Forest
from node.learning.spec.modelfile import open_forest

DONE: Final = "done"
"""The stage of a job that has its model."""
_RESULT_FILE: Final = "boosting-result.json"
_PROGRESS_FILE: Final = "boosting.json"
_METRICS_FILE: Final = "boosting-metrics.jsonl"
_TAIL_BYTES: Final = 4096
"""Enough for the last line of the metrics."""


@dataclass(frozen=True, slots=True)
class BoostingProgress:
    """What every participant can read from a tree job's state."""

    stage: str
    rounds: int
    """The number of finished boosting rounds."""
    best_round: int | None
    training_loss: tuple[float, ...]
    """The pooled loss after 0, 1, 2, ... boosting rounds."""
    validation_loss: tuple[float, ...]
    inherited: int | None = None
    """The rounds that the final model has from earlier jobs."""

    @staticmethod
    def of(forest: Forest) -> BoostingProgress:
        """The final progress of the job that made this model."""
        kept = forest.rounds - forest.inherited
        rounds = max(kept, len(forest.training_loss) - 1)
        return BoostingProgress(DONE, rounds, kept, forest.training_loss, forest.validation_loss, forest.inherited)


_PROGRESS: Final = TypeAdapter(BoostingProgress)
_METRICS: Final = TypeAdapter(tuple[int, Evaluation])


class BoostingLog:
    """One job's files. Methods block."""

    def __init__(self, models: Path, job: Digest) -> None:
        self.folder = job_folder(models, job)

    def write(self, progress: BoostingProgress, evaluation: Evaluation | None) -> None:
        """Store the progress, and this member's metrics after `progress.rounds`. Raises `OSError`."""
        make_private_folder(self.folder)
        if evaluation is not None:
            with open(self.folder / _METRICS_FILE, "a", opener=partial(os.open, mode=PRIVATE_MODE)) as file:
                # The newline comes first, to end a line that a crash has cut off.
                file.write(f"\n{json.dumps([progress.rounds, asdict(evaluation)])}")
        self._write(_PROGRESS_FILE, progress)

    def progress(self) -> BoostingProgress | None:
        """The latest progress before the job's end; None if there is none."""
        return self._read(_PROGRESS_FILE)

    def result(self, model: Path | None) -> BoostingProgress | None:
        """The final progress. It is read from the job's `model` file once, and outlives that file."""
        if (progress := self._read(_RESULT_FILE)) is None and model is not None:
            with suppress(OSError, LearnerError):
                progress = BoostingProgress.of(read_forest(model))
                self._write(_RESULT_FILE, progress)
        return progress

    def evaluations(self, *, latest: bool = False) -> dict[int, Evaluation]:
        """This member's validation metrics by boosting round. With `latest`, reads only the last few."""
        evaluations = {}
        with suppress(OSError), (self.folder / _METRICS_FILE).open("rb") as file:
            if latest:
                file.seek(max(0, os.fstat(file.fileno()).st_size - _TAIL_BYTES))
            for line in file:
                with suppress(ValueError):
                    number, evaluation = _METRICS.validate_json(line)
                    evaluations[number] = evaluation
        return evaluations

    def _write(self, name: str, progress: BoostingProgress) -> None:
        with atomic_write(self.folder / name) as file:
            file.write(_PROGRESS.dump_json(progress))

    def _read(self, name: str) -> BoostingProgress | None:
        with suppress(OSError, ValueError):
            return _PROGRESS.validate_json((self.folder / name).read_bytes())
        return None


def read_forest(model: Path) -> Forest:
    """The trees in a model file. Raises `OSError`, `LearnerError`."""
    if (forest := open_forest(model.read_bytes())[1]) is None:
        raise LearnerError(f"{model} has no trees.")
    return forest
