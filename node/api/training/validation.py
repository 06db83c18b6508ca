"""Builds the `validate` query for a training job, and runs it locally for a model file."""

import hashlib
from collections.abc import Callable, Sequence
from pathlib import Path

from node.analytics.queries.local import run_locally
from node.analytics.queries.validate import frame_of
from node.analytics.spec.plan import Plan
from node.analytics.spec.query import Analysis
from node.analytics.spec.validation import Validate
from node.analytics.sums.procedure import Result
from node.api.shapes import Job
from node.api.training.model_notes import checked_notes
from node.app.tasks.allowlist import local_learner
from node.base.buffers.views import Buffer
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model
from node.learning.spec.target import target_of


def validation_query(job: Job) -> Validate:
    """Raises `LearnerError` if the job's kind of model has no validation."""
    target = target_of(JobSpec.from_json(job["recipe"]).recipe)
    return Validate(job=job["id"], task=target.task, outcome=target.outcome)


def validate_file(
    folder: Path,
    model: Buffer,
    data: Path,
    read_as: Sequence[str] = (),
    note: Callable[[str], None] = lambda _line: None,
) -> tuple[Result, Analysis]:
    """Validate a model file on all rows of `data`. Blocks; raises `LearnerError`, `AnalyticsError`.

    `folder` is the member's. It is read only for a custom program.
    """
    # Imported lazily: other calls must not load torch.
    from node.learning.evaluation.row_scores import row_scores
    from node.learning.worker import one_shot

    spec = JobSpec.within(open_model(model)[0])
    target = target_of(spec.recipe)
    if spec.program is None:
        scores = row_scores(model, data, read_as=read_as)
    else:
        scores = one_shot.row_scores(local_learner(folder), model, data, read_as)
    for line in checked_notes(scores.notes):
        note(line)
    query = Validate(cohort="all rows", job=hashlib.sha256(model).hexdigest(), task=target.task, outcome=target.outcome)
    analysis = Analysis(Plan.model_construct(columns={}, cohorts={}), query, (data.name,), is_protected=False)
    return run_locally(analysis, [frame_of(scores.labels, scores.predictions)], rules=False), analysis
