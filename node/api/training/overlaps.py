"""Finds out whether this member has trained two models on the rows that they are compared on.

Every job behind a model counts: its own, and those that it continues. Lepton counts a table's training rows. It cannot
see the examples of a program with `load_data`, and answers `none` only if the same data was split in the same way.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Final

from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.shapes import Job, ModelVersion
from node.api.training.approved_rows import approved_data_of, approved_rows
from node.base.buffers.views import Buffer
from node.base.ml.ports import LearnerError
from node.base.ml.selection import LOSS
from node.base.sandbox.data_digests import data_digest
from node.base.types import Digest
from node.learning.data.arrays import Indices
from node.learning.evaluation.reports import Inclusion, PairedReport, TrainingOverlap
from node.learning.evaluation.same_rows import Matches, count_trained
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import Preprocessing, read_preprocessing
from node.learning.spec.recipe import Recipe

_SAME_LOSS: Final = 1e-6
"""Two losses of one model that differ by at most this fraction come from the same examples."""
_OTHER_SCORE: Final = 1e-2
"""A larger relative difference between two scores of one model is no rounding error."""


@dataclass(frozen=True)
class ComparedModel:
    """One of the two models."""

    model: Path | str
    """The name or path that the user gave."""
    path: Path
    content: Buffer
    version: ModelVersion | None
    """None for a file."""

    @property
    def name(self) -> str:
        """For messages."""
        return str(self.model)

    @cached_property
    def preprocessing(self) -> Preprocessing:
        """Raises `LearnerError` if the file is invalid."""
        return read_preprocessing(open_model(self.content)[0])

    @property
    def recipe(self) -> Recipe:
        """That in its file."""
        return self.preprocessing.recipe


@dataclass(frozen=True, slots=True)
class ComparedRows:
    """The rows on which both models were scored."""

    source: Path
    read_as: Sequence[str]
    positions: Indices | None
    """Those in a table. None if a program has loaded the data."""
    are_validation_rows: bool
    first: ComparedModel
    second: ComparedModel
    """The model whose job or code has selected the rows."""
    reports: Sequence[PairedReport]
    """Those of the first and the second model."""


def same_code(first: Recipe, second: Recipe) -> bool:
    """Whether two programs have the same source, settings and extra files."""
    if not isinstance(first.model, Program) or not isinstance(second.model, Program):
        return False
    one, other = first.model, second.model
    return (one.digest, one.config, one.files) == (other.digest, other.config, other.files)


def summarized(overlaps: Iterable[TrainingOverlap]) -> Inclusion:
    """One answer for all jobs."""
    answers = {overlap.includes for overlap in overlaps}
    if "some" in answers:
        return "some"
    return "unknown" if "unknown" in answers else "none"


async def training_overlaps(session: Session, rows: ComparedRows) -> tuple[TrainingOverlap, ...]:
    """An entry for each model file, and for each job behind the other models in which this member has trained."""
    overlaps: dict[str, TrainingOverlap] = {}
    for model in (rows.first, rows.second):
        if model.version is None:
            reason = "this machine has no record of the model's training data"
            overlaps[model.name] = TrainingOverlap(model.name, "unknown", reason=reason)
            continue
        for version in await _lineage(session, model.version):
            if version["job"] in overlaps:
                continue
            job = await session.client.job(Digest(bytes.fromhex(version["job"])))
            if session.settings.org in job["rows"]:
                overlaps[job["id"]] = await _overlap(session, job, version, rows)
    return tuple(overlaps.values())


async def _lineage(session: Session, version: ModelVersion) -> list[ModelVersion]:
    """A model of each job that has trained this one. A parent was proposed before its child, so this ends."""
    lineage = [version] if version["training_round"] else []
    while (parent := version["parent"]) is not None:
        version = (await session.client.models(Digest(bytes.fromhex(parent["job"]))))[-1]
        lineage.append(version)
    return lineage


async def _overlap(session: Session, job: Job, version: ModelVersion, rows: ComparedRows) -> TrainingOverlap:
    second = rows.second.version
    if rows.are_validation_rows and second is not None and second["job"] == job["id"]:
        if rows.positions is None:
            return _in_same_data(job, rows)
        return TrainingOverlap(job["id"], "none", 0)
    try:
        if rows.positions is not None:
            return _in_table(job, await _count_in_table(session, job, version, rows, rows.positions))
        async with approved_data_of(session, job, version) as (approved, _):
            is_same_data = await run_in_thread(lambda: data_digest(approved) == data_digest(rows.source))
    except (InvalidArgument, LearnerError) as error:
        reason = f"cannot compare them with its data: {str(error).rstrip('.')}"
        return TrainingOverlap(job["id"], "unknown", reason=reason)
    if not is_same_data:
        reason = "it had other data, and Lepton cannot see which examples the code reads"
        return TrainingOverlap(job["id"], "unknown", reason=reason)
    return _in_same_data(job, rows)


async def _count_in_table(
    session: Session, job: Job, version: ModelVersion, rows: ComparedRows, positions: Indices
) -> Matches:
    spec = JobSpec.from_json(job["recipe"])
    scored = (rows.source, rows.read_as, positions)
    if spec.holds_out:
        async with approved_rows(session, job, version) as (approved, split):
            return await run_in_thread(lambda: count_trained(spec.recipe, approved, split, split.read_as, scored))
    async with approved_data_of(session, job, version) as (approved, read_as):
        return await run_in_thread(lambda: count_trained(spec.recipe, approved, None, read_as, scored))


def _in_table(job: Job, matches: Matches) -> TrainingOverlap:
    if not matches.is_certain:
        reason = f"{matches.count:,} of them have the same inputs and label as one of those"
        return TrainingOverlap(job["id"], "unknown", reason=reason)
    return TrainingOverlap(job["id"], "some" if matches.count else "none", matches.count)


def _in_same_data(job: Job, rows: ComparedRows) -> TrainingOverlap:
    """The answer for a job whose program has loaded the same data as that of the second model."""
    recipe = JobSpec.from_json(job["recipe"]).recipe
    scoring = rows.second.recipe
    assert isinstance(scoring.model, Program), "only a program loads its data"
    if not rows.are_validation_rows and not scoring.family.owns_loop:
        return TrainingOverlap(job["id"], "some")
    if not rows.are_validation_rows and (not scoring.family.is_resident or "is_evaluation" in scoring.model.source):
        return TrainingOverlap(job["id"], "unknown", reason="it trained on this data, and its code may score all of it")
    changes = _score_changes(job, rows)
    # Only a loss shows that the examples are the same: others can easily give the same accuracy.
    has_same_loss = changes.get(LOSS, math.inf) <= _SAME_LOSS
    if not recipe.held_out or not (has_same_loss or same_code(recipe, scoring)):
        reason = "it had the same data, but other code or arguments, which may split it in another way"
        return TrainingOverlap(job["id"], "unknown", reason=reason)
    if not has_same_loss and max(changes.values(), default=0.0) > _OTHER_SCORE:
        reason = "its model has another score than during the job, so its code may split the data at random"
        return TrainingOverlap(job["id"], "unknown", reason=reason)
    return TrainingOverlap(job["id"], "none", 0)


def _score_changes(job: Job, rows: ComparedRows) -> dict[str, float]:
    """By metric, how far a compared model of this job is from its score on the job's validation examples."""
    for model, paired in zip((rows.first, rows.second), rows.reports, strict=True):
        if model.version is not None and model.version["job"] == job["id"] and model.version["here"] is not None:
            stored = model.version["here"]["metrics"]
            return {
                name: abs(estimate.value / stored[name] - 1)
                for name, estimate in paired.report.metrics.items()
                if stored.get(name)
            }
    return {}
