"""Dry-runs a job on one member's data, to preview its metrics and what it would share.

Loading, small-group suppression and training are the same as in a real job, but there is no aggregation.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
from pydantic import ConfigDict, TypeAdapter, with_config

from node.base.messages import Message
from node.base.ml.metrics import Evaluation
from node.base.ml.precision import TensorPrecision
from node.learning.backends import backend_for
from node.learning.backends.interface import Boosted, LocalJob
from node.learning.data.code_scan import naming_all_codes
from node.learning.data.examples import read_rows
from node.learning.data.persons import with_persons
from node.learning.data.rows import Rows
from node.learning.data.summary import summarize
from node.learning.evaluation.naive import compare_with_naive
from node.learning.evaluation.reports import NaiveComparison
from node.learning.evaluation.trial_split import leakage_warnings, trial_split
from node.learning.spec.first_range import USUAL_EXPONENT
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import hints_for_job
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.statistics import Blob, read_blob
from node.learning.spec.trained_statistics import TrainedStatistics
from node.tables.cache import caching_reads


@with_config(ConfigDict(defer_build=True))
@dataclass(frozen=True, slots=True)
class Trial:
    """The result of a dry run."""

    rows: int
    """The count that the ledger would record: of rows or, with a privacy unit, of persons."""
    trained_on: int
    held_out: Evaluation
    """Metrics on the rows that the dry run held out."""
    round_s: float
    """Mean duration of a round."""
    told: Blob
    """The statistics that the other participants would receive."""
    update_values: int
    """Number of values in an update if every declared category gets a feature; for trees, a bound on a sum's."""
    update_norm: float
    """The largest L2 norm of any round's update; 0 for trees."""
    notes: tuple[str, ...]
    """The notes that approving the job would print."""
    outside: Mapping[str, str]
    """Out-of-range columns that would block approval, with the reasons."""
    without_noise: Evaluation | None = None
    """For a private job, the metrics of the same training with clipping but no noise."""
    precision: tuple[TensorPrecision, ...] = ()
    """For a job with `max_update`, the tensors that are clipped or underflow, each in its worst round."""
    values_per_participant: int = 0
    """The most that each participant's categories in open columns can add to `update_values`."""
    class_rows: tuple[int, ...] = ()
    """The number of held-out rows of each class. Empty unless each row has one class."""
    device: str = "cpu"
    """Describes the device that it trained on."""
    boosted: Boosted | None = None
    """Set for trees."""
    privacy_unit: str | None = None
    """The job's privacy unit, which says what `rows` counts."""
    naive: NaiveComparison | None = None
    """How the model compares with naive rules on the held-out rows."""
    statistics: tuple[TrainedStatistics, ...] = field(default=(), repr=False)
    """A script's running statistics in the first and the last round, for the test of their averaging."""

    @property
    def auc_error(self) -> float | None:
        """The standard error of the held-out AUC, if the label has two classes. The second counts as positive."""
        if len(self.class_rows) != 2:
            return self.held_out.auc_error
        return replace(self.held_out, negatives=self.class_rows[0], positives=self.class_rows[1]).auc_error


TRIAL: Final = TypeAdapter(Trial)
"""JSON codec for dry runs of programs, which run in a subprocess."""


@caching_reads()
def try_job(
    recipe_json: bytes,
    data: Path,
    rounds: int,
    progress: Callable[[int], None] = lambda _round: None,
    max_update: float | None = None,
    read_as: Sequence[str] = (),
    exponent: int = USUAL_EXPONENT,
) -> Trial:
    """Train on about three quarters of the rows and evaluate on the rest.

    `progress` is called with the number of each completed round. `max_update` is that of a secure or private job.
    Other jobs begin with the `exponent` of their terms. Raises `LearnerError` if the job cannot train on this data.
    """
    recipe = JobSpec.parse(recipe_json).recipe
    read_as = hints_for_job(recipe, read_as)
    backend = backend_for(recipe)
    # Match the worker's thread count, so that the timing is representative.
    backend.limit_threads()
    recipe, start = backend.with_start(recipe)
    with naming_all_codes(recipe, data, read_as):
        rows = read_rows(recipe, data, labelled=True, read_as=read_as)
    rows = with_persons(recipe, rows, data)
    summary, (blob,) = summarize(canonical_json(recipe.model_dump()), data, loaded=rows, finds_codes=True)
    backend.check(recipe, rows)
    train, test, split = trial_split(recipe, rows, data)
    job = LocalJob(recipe, start, [split], rounds, is_protected=True, progress=progress, exponent=exponent)
    test_rows = rows.part(test)
    run = backend.dry_run(job, test_rows, max_update, summary["rows"])
    held_out = backend.score(run.model, test_rows)[0]
    return Trial(
        rows=summary["rows"],
        trained_on=run.trained_on,
        held_out=held_out,
        round_s=run.round_s,
        told=read_blob(recipe, blob),
        update_values=run.update_values,
        update_norm=run.update_norm,
        notes=(*_data_notes(summary), *run.notes, *leakage_warnings(job, rows, data, held_out)),
        outside=summary["outside"],
        without_noise=run.without_noise,
        precision=run.precision,
        values_per_participant=run.values_per_participant,
        class_rows=_class_rows(recipe, test_rows),
        device=backend.describe_device(recipe),
        boosted=run.boosted,
        privacy_unit=recipe.privacy_unit,
        naive=compare_with_naive(run.model, rows, test, train),
        statistics=run.statistics,
    )


def _data_notes(summary: Mapping[str, Any]) -> list[str]:
    codes = (
        [
            Message.finding(
                "approval-would-stop", "approving the job with this data would stop: {reason}", reason=summary["codes"]
            )
        ]
        if summary["codes"]
        else []
    )
    return [*codes, *summary["reading"], *summary["notes"]]


def _class_rows(recipe: Recipe, rows: Rows) -> tuple[int, ...]:
    if rows.labels is None or not recipe.is_classification:
        return ()
    return tuple(np.bincount(rows.labels.astype(np.int64), minlength=len(recipe.classes) or 2).tolist())
