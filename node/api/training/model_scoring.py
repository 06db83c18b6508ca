"""Scores one model for `Models.evaluate`. Importing this module loads the evaluation code."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from node.api.datasets.local_data import record_nothing
from node.api.session import Session
from node.api.training.model_files import scoring_tensors
from node.api.training.model_notes import checked_notes
from node.api.training.plots import check_plot, write_plot
from node.app.tasks.allowlist import local_learner
from node.base.buffers.views import Buffer
from node.learning.evaluation.reports import JobSplit, ModelReport
from node.learning.evaluation.scoring import report_on
from node.learning.evaluation.series.intervals import USUAL_LEVEL, require_intervals
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.worker import one_shot


@dataclass(frozen=True, slots=True)
class ScoringOptions:
    """See `Models.evaluate`."""

    read_as: Sequence[str]
    accept_range: Sequence[str]
    environment: Path | str
    since: str | None
    plot: Path | None
    interval: float | None

    def check(self, content: Buffer) -> None:
        """Raise `ExplainedError` for an option that doesn't apply to this model."""
        recipe = JobSpec.within(open_model(content)[0]).recipe
        if self.plot is not None:
            check_plot(recipe, self.plot)
        if self.interval is not None:
            require_intervals(recipe, self.interval)


def evaluate_file(
    session: Session,
    path: Path,
    content: Buffer,
    options: ScoringOptions,
    source: Path,
    split: JobSplit | None,
    record_export: Callable[[Path], None] = record_nothing,
) -> ModelReport:
    """Score the model file at `path` on `source`, and write its plot. Blocks; raises `LearnerError`."""
    recipe = JobSpec.within(open_model(content)[0]).recipe
    plot = options.plot
    interval = None if recipe.naive is None else options.interval or USUAL_LEVEL
    report = partial(report_on, interval=interval)
    if recipe.family.runs_program:
        local = scoring_tensors(path, content, session.say)
        learner = local_learner(session.folder, environment=options.environment)
        report = partial(one_shot.report_on, learner, local=local)
    result = report(content, source, split, read_as=options.read_as, since=options.since, with_traces=plot is not None)
    result = replace(result, notes=checked_notes(result.notes, options.accept_range))
    if plot is not None:
        record_export(plot)
        write_plot(recipe, result, plot)
    return result
