"""The first lines of `lepton job check`: the score, whether it is good, and what to do next."""

from pathlib import Path
from typing import TYPE_CHECKING

from node.app.text.scores import with_verdict
from node.app.text.units import counted
from node.base.messages import is_warning
from node.base.ml.metrics import format_metric
from node.cli.jobs.steps import propose_step
from node.learning.metrics.errors import own_metrics, standard_error, with_error
from node.learning.spec.job import JobSpec

if TYPE_CHECKING:
    # For annotations only: loads pyarrow and torch.
    from node.learning.evaluation.dry_run import Trial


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
