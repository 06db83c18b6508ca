"""What a job's page and the overview say first: the result's score, and which members are missing."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from node.api.shapes import Job, ModelVersion
from node.app.jobs.progress import format_loss
from node.app.jobs.selection import overall_score
from node.base.ml.metrics import format_metric
from node.learning.metrics.errors import standard_error, with_error
from node.learning.spec.job import JobSpec
from node.web import charts
from node.web.i18n import Translations


@dataclass(frozen=True, slots=True)
class Score:
    """A formatted score, and a label that says whose rows it describes."""

    label: str
    value: str
    rows: int | None = None
    """The number of validation rows, if this member knows it."""


def without_exact_metrics(job: Job) -> Job:
    """The job as an analyst who is not assigned to it sees it, with only the metrics that are on the ledger."""
    job = {**job, "figures": [{**entry, "here": None, "pooled_scores": None} for entry in job["figures"]]}
    if job["boosting"] is not None:
        job["boosting"] = {**job["boosting"], "training_loss": None, "validation_loss": None, "here": None}
    return job


def result_score(job: Job, translate: Translations) -> Score | None:
    """The score of the best model so far, over as many members as this one knows it for."""
    spec = JobSpec.from_json(job["recipe"])
    boosting = job["boosting"]
    if boosting and boosting["validation_loss"] is not None:
        loss = charts.loss_title(spec.tree_loss, translate, is_weighted=spec.is_tree_loss_weighted)
        return Score(translate("{measure}, all members", measure=loss), format_loss(boosting["validation_loss"]))
    entry = next((entry for entry in job["figures"] if entry["training_round"] == job["model_round"]), None)
    if entry is None or not job["model_round"]:
        return None
    measure = charts.title_of(spec.selection.name, translate)
    if (score := overall_score(job, entry)) is not None:
        count = len((entry["pooled_scores"] or entry)["members"])
        total = len(job["participants"])
        label = translate("{measure}, all members", measure=measure)
        if 0 < count < total:
            label = translate("{measure}, {count} of {all} members", measure=measure, count=count, all=total)
        pooled = entry["pooled_scores"]
        return Score(label, format_metric(score), pooled["examples"].get(spec.selection.name) if pooled else None)
    return own_score(job, translate)


def own_score(job: Job, translate: Translations) -> Score | None:
    """The best model's score on this member's rows, with the standard error that `lepton job watch` prints."""
    here = next((entry["here"] for entry in job["figures"] if entry["training_round"] == job["model_round"]), None)
    if not job["model_round"] or not here or here["headline"] is None:
        return None
    spec = JobSpec.from_json(job["recipe"])
    classes = len(getattr(spec.recipe.label, "categories", ()))
    value = with_error(here["headline"], standard_error(spec.selection.name, here, classes))
    measure = charts.title_of(spec.selection.name, translate)
    return Score(translate("{measure}, this member", measure=measure), value, here["rows"])


def absences(
    job: Job, versions: Sequence[ModelVersion], offline: Collection[str], translate: Translations
) -> list[str]:
    """A sentence for each group of participants that is missing now or, once the job has ended, was missing."""
    if job["boosting"] or "evaluation" in job:
        # These close no round without a participant. Their page says whom they wait for.
        return []
    closed = [version for version in versions if version["training_round"] > 0 and version["contributors"]]
    groups: dict[tuple[str, int], list[str]] = {}
    for org in job["participants"]:
        if absence := _absence(job, org, closed, is_offline=org in offline):
            groups.setdefault(absence, []).append(org)
    return [
        translate(text, members=translate.some_of(orgs), number=number, rounds=len(closed))
        for (text, number), orgs in groups.items()
    ]


# The dashboard translates these sentences; each needs an entry in its catalogues.
ABSENCES = {
    "left": "No longer in this job: {members}.",
    "missed": "{members} missed {number} of {rounds} rounds.",
    "offline": "Offline since round {number}: {members}.",
    "absent": "Missing since round {number}: {members}.",
}


def _absence(job: Job, org: str, closed: Sequence[ModelVersion], *, is_offline: bool) -> tuple[str, int] | None:
    """One of the `ABSENCES`, with its number."""
    if org in job["left_out"]:
        return ABSENCES["left"], 0
    contributed = [version["training_round"] for version in closed if org in version["contributors"]]
    if job["state"] != "training":
        missed = len(closed) - len(contributed)
        return (ABSENCES["missed"], missed) if missed else None
    if not is_offline and org not in job["absent"]:
        return None
    first_known = closed[0]["training_round"] if closed else 1
    since = contributed[-1] + 1 if contributed else first_known
    return ABSENCES["offline" if is_offline else "absent"], since
