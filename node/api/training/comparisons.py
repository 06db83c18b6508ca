"""Compares two models on the same rows of this member. Importing this module loads the evaluation code."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

import numpy as np

from node.api.datasets.local_data import find_data
from node.api.errors import InvalidArgument
from node.api.session import Session, run_in_thread
from node.api.training.approved_rows import approved_rows
from node.api.training.model_arguments import reading_hints
from node.api.training.model_code import require_allowed, require_runnable
from node.api.training.model_files import scoring_tensors
from node.api.training.model_notes import checked_notes
from node.api.training.overlaps import ComparedModel, ComparedRows, same_code, summarized, training_overlaps
from node.app.tasks.allowlist import local_learner
from node.base.findings.acceptance import without_stops
from node.base.messages import Message
from node.learning.data.arrays import Indices
from node.learning.evaluation.reports import JobSplit, PairedReport, Verdict, VersionComparison
from node.learning.evaluation.same_rows import TableRows, common_rows, score_table, why_not_comparable
from node.learning.evaluation.scoring import Scores, compare, selection_of
from node.learning.spec.modelfile import open_model
from node.learning.worker import one_shot
from node.learning.worker.messages import CompareRequest


@dataclass(frozen=True, slots=True)
class _Scorer:
    """Scores models on one file or folder. Its methods block, and raise `LearnerError`."""

    session: Session
    source: Path
    split: JobSplit | None
    hints: tuple[str, ...]
    environment: Path | str

    @property
    def all_hints(self) -> tuple[str, ...]:
        """With those of the approval."""
        return self.hints if self.split is None else (*self.split.read_as, *self.hints)

    def on_table(self, model: ComparedModel, rows: TableRows, deciding: ComparedModel) -> PairedReport:
        """Score a model with its own code, by the metric of `deciding`."""
        if not model.recipe.family.runs_program:
            return score_table(model.content, self.source, rows, self.all_hints, selection_of(deciding.recipe))
        learner = local_learner(self.session.folder, environment=self.environment)
        parts = [rows.positions.astype(np.int64).tobytes(), rows.groups.tobytes(), open_model(deciding.content)[0]]
        request = CompareRequest(read_as=self.all_hints)
        return one_shot.paired_reports(learner, model.content, self.source, request, parts, 1)[0]

    def on_examples(self, first: ComparedModel, second: ComparedModel) -> tuple[PairedReport, ...]:
        """Score both models with the second's code."""
        first_local = scoring_tensors(first.path, first.content, self.session.say)
        local = scoring_tensors(second.path, second.content, self.session.say)
        learner = local_learner(self.session.folder, environment=self.environment)
        partition = None if self.split is None else self.split.partition
        request = CompareRequest(split=self.split, read_as=self.hints, partition=partition)
        parts = [local or b"", open_model(first.content)[1], first_local or b""]
        return one_shot.paired_reports(learner, second.content, self.source, request, parts, 2, local)


async def compare_versions(
    session: Session,
    first: ComparedModel,
    second: ComparedModel,
    data: Path | str | None,
    read_as: Sequence[str],
    environment: Path | str,
) -> VersionComparison:
    """See `Models.compare`."""
    _require_comparable(first, second)
    await run_in_thread(lambda: _require_code(session, first, second, data))
    # The job's split brings the approval's own hints.
    named = second.path if data is None else second.model
    hints = await reading_hints(session, named, second.content, data, read_as, labelled=True)
    async with _rows_of(session, second, data) as (source, split):
        scorer = _Scorer(session, source, split, hints, environment)
        reports, positions = await run_in_thread(lambda: _score_both(scorer, first, second))
        is_approved_table = split is not None and positions is not None
        notes = checked_notes(_notes(first, second, reports, is_approved_table=is_approved_table))
        before, after = map(_scores, reports)
        rows = ComparedRows(source, scorer.all_hints, positions, split is not None, first, second, reports)
        overlaps = await training_overlaps(session, rows)
    difference, tested = compare(after, before)
    verdict: Verdict | Literal["untested"] = "untested" if second.recipe.family.owns_loop else tested
    return VersionComparison(before.report, after.report, difference, verdict, summarized(overlaps), overlaps, notes)


def _require_comparable(first: ComparedModel, second: ComparedModel) -> None:
    if why := why_not_comparable(first.preprocessing, second.preprocessing):
        raise InvalidArgument(
            Message.of(
                "cannot score {first} and {second} on the same rows: {why}. To score each by itself, run: "
                "{lepton model evaluate} MODEL --data FILE",
                first=first.name,
                second=second.name,
                why=why,
            )
        )


def _require_code(session: Session, first: ComparedModel, second: ComparedModel, data: Path | str | None) -> None:
    """Raise `ProgramRefused` unless all code that `_score_both` runs may read the rows."""
    for one in [second] if second.recipe.uses_load_data else [first, second]:
        if data is None:
            require_allowed(session, one.model, one.content)
        else:
            require_runnable(session, one.model, one.content, data)


@asynccontextmanager
async def _rows_of(
    session: Session, model: ComparedModel, data: Path | str | None
) -> AsyncIterator[tuple[Path, JobSplit | None]]:
    if data is not None:
        async with find_data(session, data, shows_rows=False) as source:
            yield source, None
        return
    if model.version is None:
        raise InvalidArgument("specify the labelled rows to compare the models on with --data FILE")
    job = await session.client.job(await session.find("job", model.version["job"]))
    async with approved_rows(session, job, model.version) as (source, split):
        yield source, split


def _score_both(
    scorer: _Scorer, first: ComparedModel, second: ComparedModel
) -> tuple[tuple[PairedReport, ...], Indices | None]:
    """Both reports, and the positions of the rows if Lepton has selected them in a table."""
    if second.recipe.uses_load_data:
        return scorer.on_examples(first, second), None
    rows = common_rows(first.recipe, second.recipe, scorer.source, scorer.split, scorer.hints)
    return tuple(scorer.on_table(model, rows, second) for model in (first, second)), rows.positions


def _notes(
    first: ComparedModel, second: ComparedModel, reports: Sequence[PairedReport], *, is_approved_table: bool
) -> list[str]:
    notes = list(dict.fromkeys(note for paired in reports for note in paired.report.notes))
    if is_approved_table:
        # The job's approval has decided these.
        notes = without_stops(notes)
    if second.recipe.uses_load_data and not same_code(first.recipe, second.recipe):
        notes.append(
            Message.of(
                "the models differ in their code or arguments, so both were scored with those of {second}. If they "
                "prepare the inputs in another way, {first} may do better with its own: {lepton model evaluate} "
                "{first}",
                first=first.name,
                second=second.name,
            )
        )
    return notes


def _scores(paired: PairedReport) -> Scores:
    terms = None if paired.terms is None else np.array(paired.terms)
    return Scores(replace(paired.report, notes=()), terms)
