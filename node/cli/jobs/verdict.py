"""The first lines of `lepton job check`: the score, whether it is good, and what to do next."""

from pathlib import Path
from typing import TYPE_CHECKING

from node.app.text.units import counted
from node.base.messages import is_warning
from node.base.ml.metrics import C_INDEX, format_metric
from node.cli.jobs.steps import propose_step
from node.learning.evaluation.reports import NaiveComparison
from node.learning.metrics.errors import own_metrics, standard_error, with_error
from node.learning.spec.job import JobSpec

if TYPE_CHECKING:
    # For annotations only: loads pyarrow and torch.
    from node.learning.evaluation.dry_run import Trial

_CHANCE = {"auc": 0.5, C_INDEX: 0.5, "r_squared": 0.0}
"""The score of a model that ignores its inputs."""
_MARGIN_ERRORS = 2
"""A score within this many standard errors of chance may be luck."""


def verdict_lines(file: Path, data: Path, spec: JobSpec, trial: "Trial", environment: str) -> list[str]:
    """At most four lines."""
    lines = [f"The job ran on {data} alone, and trained on {counted(trial.trained_on, 'row')}."]
    if trial.held_out.rows:
        lines.append(_score(spec, trial))
    if trial.outside:
        return [*lines, why_unapprovable(trial), "Correct the data or the job file, and test it again."]
    if warnings := sum(map(is_warning, trial.notes)):
        lines.append(f"Read the {counted(warnings, 'warning')} below before you go on.")
    return [*lines, propose_step(file, environment)]


def why_unapprovable(trial: "Trial") -> str:
    """A sentence on the columns that would block an approval."""
    reasons = "; ".join(f"{name}: {why}" for name, why in trial.outside.items())
    return f"Approving the job with this data would fail: {reasons}"


def _score(spec: JobSpec, trial: "Trial") -> str:
    selection, held_out = spec.selection, trial.held_out
    subject = f"{selection.title} on {counted(held_out.rows, 'held-out row')}"
    if (value := held_out.headline) is None:
        return f"{subject}: undefined."
    scores = own_metrics(held_out) | {"auc_error": trial.auc_error}
    error = standard_error(selection.name, scores, len(trial.class_rows))
    text = f"{subject}: {with_error(value, error)}"
    if trial.without_noise is not None and trial.without_noise.headline is not None:
        text += f", or {format_metric(trial.without_noise.headline)} without noise"
    return with_verdict(text, selection.name, value, error, maximize=selection.maximize, naive=trial.naive)


def with_verdict(
    text: str, metric: str, value: float, error: float | None, *, maximize: bool, naive: NaiveComparison | None
) -> str:
    """Complete the sentence `text`, which gives a score, and say whether that score is good."""
    if naive is not None and naive.verdict:
        steps = [title for title, scores in naive.steps.items() if scores.unbeaten]
        where = "" if naive.unbeaten else f" at the {' and the '.join(steps)}"
        return f"{text}. A naive rule does as well or better{where}: see the baselines below."
    if (chance := _CHANCE.get(metric)) is None:
        return f"{text} ({'higher' if maximize else 'lower'} is better)."
    if value - _MARGIN_ERRORS * (error or 0) <= chance:
        return f"{text}. That is not clearly better than guessing, which scores {chance:g}."
    if naive is not None and "last_value" in naive.rules:
        # Even a useless forecast beats guessing.
        return f"{text}. The model beats every naive rule: see the baselines below."
    return f"{text}. Guessing scores {chance:g}, and a perfect model 1."
