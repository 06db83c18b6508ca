"""Decides what the daemon passes on from a worker. This module must not import torch or pyarrow.

A program controls its worker process, has read the rows, and can write any reply. `messages` checks a reply's form.
This module compares its content with the approved recipe:

- Statistics must be a message that `write_blob` can produce for the recipe.
- The preprocessing and the initial model never come from a worker. They are computed here.
- Progress lines are written here. A worker can only advance the epoch, and in a private job not even that.
- Parameters must be finite.
- Metrics count only if the recipe holds out rows, and the recipe says which one is selected.

The values themselves cannot be verified without the rows. See docs/threat-model.md for what a program can still reveal.
"""

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.base.buffers.storage import Readable
from node.base.buffers.views import Buffer
from node.base.messages import Message
from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError, PreparedModel, Trained
from node.base.types import OrgId
from node.learning.spec.distribution import distribution_warnings
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import is_finite
from node.learning.spec.preprocessing import read_preprocessing, write_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import (
    MEAN_STEPS,
    ROUNDING,
    SPREAD_MIN,
    Blob,
    Moments,
    categories_of,
    combine,
    read_blob,
    write_blob,
)
from node.learning.training.initial_model import prepare_from
from node.learning.worker.messages import EvaluationMessage, TrainReply, safe_line

_EPOCH: Final = re.compile("epoch ([0-9]{1,4}) of [0-9]{1,4}")


def check_statistics(recipe: bytes, blob: bytes) -> None:
    """Raise `LearnerError` unless this member may send these statistics in a job with this recipe.

    This is stricter than `read_blob`, which must keep accepting from peers what every release accepts.
    """
    parsed = JobSpec.parse(recipe).recipe
    try:
        if parsed.privacy is None and parsed.evaluation is None:
            _require_coarse(parsed, read_blob(parsed, blob))
        elif blob != write_blob({}, {}):
            raise ValueError("must be empty in a private job")
    except ValueError as error:
        raise LearnerError(
            Message.of(
                "Refusing to share the statistics from the training process: the message {error}. If the job has a "
                "program, review it with {lepton program show}.",
                error=safe_line(str(error)),
            )
        ) from error


def prepared_model(
    recipe: bytes, blobs: Mapping[OrgId, bytes], start: Buffer, folder: Path | None = None
) -> PreparedModel:
    """Compute the preprocessing and initial model. `recipe` includes its program's source. Raises `LearnerError`."""
    parsed = JobSpec.parse(recipe).recipe
    scaling = combine(parsed, blobs)
    preprocessing, initial = prepare_from(parsed, scaling, start, folder)
    notes = (*scaling.notes, *distribution_warnings(parsed, blobs))
    return PreparedModel(write_preprocessing(preprocessing), preprocessing.length, initial, notes)


def recipe_in(preprocessing: bytes) -> Recipe:
    """Return the recipe in an encoded preprocessing. Raises `LearnerError`."""
    return read_preprocessing(preprocessing).recipe


def checked_progress(recipe: Recipe, progress: Callable[[str], None]) -> Callable[[str], None]:
    """Wrap `progress`, whose lines the other participants see, for one round's lines from a worker."""
    epoch, epochs = 0, recipe.training.epochs or 0

    def report(line: str) -> None:
        nonlocal epoch
        # With a time limit, the last epoch would show how many steps the update has.
        if recipe.privacy is None and recipe.time_limit is None and (match := _EPOCH.fullmatch(line)):
            epoch = min(epochs, max(epoch, int(match[1])))
        progress(f"epoch {epoch} of {epochs}" if epoch else "training")

    return report


def checked_training(recipe: Recipe, reply: TrainReply, parameters: Readable) -> Trained:
    """Validate the reply to `train`, whose size was checked before it was read. Raises `LearnerError`."""
    if not is_finite(parameters):
        raise LearnerError("The training process returned NaN or infinite parameters. Check the job's program.")
    # No noise covers the progress, and a private job's buffers don't change.
    progress = reply.batchnorm_progress if recipe.privacy is None else ()
    return Trained(parameters, reply.loss, checked_evaluation(recipe, reply.metrics), reply.warnings, progress)


def checked_evaluation(recipe: Recipe, metrics: EvaluationMessage | None) -> Evaluation | None:
    """Return the metrics of a reply, or None if the job has none."""
    if metrics is None or not recipe.held_out:
        return None
    return replace(metrics.evaluation, selected=recipe.selected_metric)


def _require_coarse(recipe: Recipe, blob: Blob) -> None:
    """Raise `ValueError` if the statistics have more detail, or more possible encodings, than honest ones."""
    if not all(map(_is_rounded, blob.numeric.values())):
        raise ValueError("has a mean or spread that is not rounded")
    for column in recipe.discrete:
        reported = blob.categories.get(column.name)
        present = set(reported or ())
        if reported != tuple(category for category in categories_of(column) if category in present):
            raise ValueError("omits a column's categories, repeats one or changes their order")
    if not all(blob.additions.values()):
        raise ValueError("has an empty list of added categories")


def _is_rounded(moments: Moments) -> bool:
    """Whether `statistics.moments` can return this."""
    mean, spread = moments.mean, moments.spread
    if any(value == 0 and math.copysign(1, value) < 0 for value in (mean, spread)):
        return False
    if spread == 0:
        return mean == 0
    # Rounding to a power of two lowers the spread by less than half.
    is_significant = 2 * spread > max(ROUNDING * abs(mean), SPREAD_MIN)
    return is_significant and math.frexp(spread)[0] == 0.5 and mean % (spread / MEAN_STEPS) == 0
