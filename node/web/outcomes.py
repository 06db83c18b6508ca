"""What a job's page and the overview say first: the result's score, and which members are missing."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from node.api.shapes import Job, ModelVersion
from node.app.jobs.headline import headline, scored_by
from node.app.jobs.model_scores import OWN, kind_text, shown_score
from node.edge.rpc.model_shapes import ModelScore
from node.learning.metrics.errors import standard_error, with_error
from node.learning.spec.job import JobSpec
from node.web import charts
from node.web.i18n import Translations

_TREE_LOSSES = ("rmse", "weighted_rmse", "weighted_log_loss")


@dataclass(frozen=True, slots=True)
class Score:
    """A formatted score, and a label that says whose rows it describes."""

    label: str
    value: str
    rows: int | None = None
    """The number of validation rows, if this member knows it."""
    training_round: int | None = None
    """That of the model, if the members' scores have selected it."""


def without_exact_metrics(job: Job) -> Job:
    """The job as an analyst who is not assigned to it sees it, with only the metrics that are on the ledger."""
    job = {**job, "figures": [{**one, "here": None, "pooled_scores": None, "score": None} for one in job["figures"]]}
    if job["boosting"] is not None:
        job["boosting"] = {**job["boosting"], "training_loss": None, "validation_loss": None, "here": None}
    return job


def score_label(score: ModelScore, translate: Translations) -> str:
    """The metric, and whether it is pooled or a mean of the members' scores."""
    if score["metric"] in _TREE_LOSSES:
        loss = score["metric"].removeprefix("weighted_")
        measure = charts.loss_title(loss, translate, is_weighted=loss != score["metric"])
    else:
        measure = charts.title_of(score["metric"], translate)
    return translate("{measure}, {kind}", measure=measure, kind=kind_text(score, translate))


def model_rows(versions: Sequence[ModelVersion], translate: Translations, *, is_exact: bool) -> list[dict[str, Any]]:
    """The models with the `score` and `label` to show. Unless `is_exact`, they have only the ledger's metrics."""
    rows: list[dict[str, Any]] = []
    for version in versions:
        row = dict(version) if is_exact else {**version, "here": None, "pooled_scores": None, "score": None}
        score = shown_score(row, version["metric"])
        label = "" if score is None else score_label(score, translate)
        rows.append({**row, "score": score, "label": label, "measure": charts.title_of(version["metric"], translate)})
    return rows


def result_score(job: Job, translate: Translations) -> Score | None:
    """The job's `headline`, as a page shows it."""
    best = headline(job)
    if best is None:
        return None
    if best.score["kind"] == OWN:
        return own_score(job, translate)
    label = score_label(best.score, translate)
    if best.entry is None:
        return Score(label, best.value)
    count, total = len(scored_by(best.entry)), len(job["participants"])
    if 0 < count < total:
        label = translate("{measure}, {count} of {all} members", measure=label, count=count, all=total)
    pooled = best.entry["pooled_scores"]
    rows = pooled["examples"].get(best.score["metric"]) if pooled else None
    return Score(label, best.value, rows, best.entry["training_round"])


def own_score(job: Job, translate: Translations) -> Score | None:
    """The headline model's score on this member's rows, with the standard error that `lepton job show` prints."""
    best = headline(job)
    entry = None if best is None else best.entry
    if job["boosting"] and job["state"] == "done":
        entry = next(iter(job["figures"]), None)  # A tree job has one model.
    here = None if entry is None else entry["here"]
    if not here or here["headline"] is None:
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
