"""Builds a job that evaluates a finished model at other members. Like a continued job, it has the model as `start`."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from node.app.authoring.files.job_proposal import JobProposal, why_recipe_too_new
from node.app.authoring.files.jobfile import DEADLINE_MS
from node.app.authoring.files.recipe_size import ledger_json
from node.app.folder.program_files import extra_files_of
from node.app.folder.settings import Folder, read_settings
from node.app.jobs.proposal import stage
from node.base.buffers.views import Buffer
from node.base.codec import encode
from node.base.errors import ExplainedError, describe_errors
from node.base.ml.pooling import POOLED_METRICS_MAX
from node.base.ml.selection import LOSS
from node.base.types import OrgId
from node.engine.training.starts import stage_start
from node.learning.spec.evaluation import EvaluationSettings
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, start_of
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import Metric, Start
from node.ledger.contracts.training import JobTerms, exact_options, named_terms
from node.ledger.contracts.training.options import ProposeJob
from node.ledger.contracts.training.types import NAME_CHARACTERS_MAX


class EvaluationError(ExplainedError):
    """The model cannot be evaluated as asked."""


class EvaluationProposal(JobProposal):
    """The proposal of `evaluation_terms`. Of the options, only `about` counts."""

    def call(self, protocol: int, *, may_chain: bool = True) -> tuple[str, bytes]:
        spec = JobSpec.parse(self.terms.recipe)
        if problem := why_recipe_too_new(spec.recipe, protocol):
            raise EvaluationError(problem)
        terms = replace(self.terms, recipe=spec.for_ledger())
        options = replace(exact_options(terms.minimum), about=self.options.about)
        return "propose-job", encode(ProposeJob(terms, named_terms(options)))


def evaluation_terms(
    file: Buffer,
    participants: Sequence[str],
    *,
    name: str,
    purpose: str,
    metrics: Sequence[str] = (),
    job: Mapping[str, Any] | None = None,
) -> JobTerms:
    """The terms that evaluate a model file, with a program's source. Raises `EvaluationError`, `LearnerError`.

    `job` is the JSON of the job that trained the model. `metrics` defaults to those that are known from the two.
    """
    trained = JobSpec.within(open_model(file)[0])
    recipe = trained.recipe
    names = _chosen(recipe, metrics) if metrics else _known(trained, job or {})
    sums_ratios = trained.claims_program
    try:
        settings = EvaluationSettings(metrics=names, job=None if job is None else job["id"], sums_ratios=sums_ratios)
    except ValidationError as error:
        raise EvaluationError(f"cannot evaluate these metrics: {describe_errors(error)}") from error
    # Metrics are unweighted, and no rows are set aside, so the data needs no column for either.
    changes: dict[str, Any] = {"evaluation": settings, "held_out": True, "weight": None, "privacy": None}
    changes["start"] = _start(recipe, file)
    if (program := trained.program) is not None:
        files = trained.needed_files
        shared = {path: size for path, size in program.shared.items() if path in files}
        changes["model"] = program.model_copy(update={"files": files, "shared": shared})
    if recipe.selected_metric == LOSS and recipe.family.owns_loop and LOSS not in names:
        # The selected metric must exist, and a script that was trained without selection may have no loss.
        changes["metric"] = Metric(name=names[0], direction="maximize")
    return JobTerms(
        name=f"Evaluation of {name}"[:NAME_CHARACTERS_MAX],
        purpose=purpose,
        participants=tuple(OrgId(org) for org in sorted(set(participants))),
        rounds=1,
        minimum=len(set(participants)),
        recipe=ledger_json(recipe.model_copy(update=changes)),
        progress_deadline_ms=DEADLINE_MS if job is None else job["deadline_ms"],
    )


def stage_model(folder: Folder, terms: JobTerms, file: Buffer, beside: Path | None) -> None:
    """Store what the participants will fetch. `beside` is another folder with extra files. Blocking."""
    if (program := JobSpec.parse(terms.recipe).program) is None:
        stage_start(folder.models, file)
        return
    files = extra_files_of(folder, read_settings(folder.root), beside)
    shared = {program.files[name]: files.find(name, program.files[name]) for name in program.shared}
    stage(folder, program, file, shared)


def _start(recipe: Recipe, file: Buffer) -> Start:
    model = start_of(file)
    if recipe.start is None or not recipe.family.runs_program:
        return Start(sha256=model.sha256, values=model.values)
    # The version decides a program's units. With `rounds`, a member that trained a script finds its excluded layers.
    changes = {"sha256": model.sha256, "rounds": recipe.start.rounds + 1, "schedule_rounds": None}
    return recipe.start.model_copy(update=changes)


def _built_in(recipe: Recipe) -> tuple[str, ...]:
    return () if recipe.label is None else recipe.label_metrics


def _known(trained: JobSpec, job: Mapping[str, Any]) -> tuple[str, ...]:
    """Never the names that a program has returned here: it could have put this member's rows into them."""
    names = (trained.selection.name, *job.get("pooled_metrics", ()), *_built_in(trained.recipe))
    return tuple(dict.fromkeys(names))[:POOLED_METRICS_MAX]


def _chosen(recipe: Recipe, metrics: Sequence[str]) -> tuple[str, ...]:
    known = dict.fromkeys(filter(None, (*_built_in(recipe), recipe.selected_metric)))
    unknown = [name for name in metrics if name not in known]
    if unknown and not recipe.family.runs_program:
        raise EvaluationError(f"this model has no metric {unknown[0]!r}; choose from: {', '.join(known)}")
    return tuple(dict.fromkeys(metrics))
