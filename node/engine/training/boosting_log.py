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

from node.base.types import Digest
from node.edge.storage.files import PRIVATE_MODE, make_private_folder
from node.engine.training.files import job_folder
from node.ml.metrics import Evaluation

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


_PROGRESS: Final = TypeAdapter(BoostingProgress)
_METRICS: Final = TypeAdapter(tuple[int, Evaluation])


class BoostingLog:
    """One job's files. Methods block."""

    def __init__(self, models: Path, job: Digest) -> None:
        self.folder = job_folder(models, job)

    def write(self, progress: BoostingProgress, evaluation: Evaluation | None) -> None:
        """Store the progress, and this member's metrics after `progress.rounds`. Raises `OSError`."""
        make_private_folder(self.folder)
        opener, draft = partial(os.open, mode=PRIVATE_MODE), self.folder / f"{_PROGRESS_FILE}.new"
        if evaluation is not None:
            with open(self.folder / _METRICS_FILE, "a", opener=opener) as file:
                # The newline comes first, to end a line that a crash has cut off.
                file.write(f"\n{json.dumps([progress.rounds, asdict(evaluation)])}")
        with open(draft, "wb", opener=opener) as file:
            file.write(_PROGRESS.dump_json(progress))
        draft.replace(self.folder / _PROGRESS_FILE)

    def progress(self) -> BoostingProgress | None:
        """The latest progress; None if there is none."""
        with suppress(OSError, ValueError):
            return _PROGRESS.validate_json((self.folder / _PROGRESS_FILE).read_bytes())
        return None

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
