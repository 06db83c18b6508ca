"""Chooses and labels the curves that `charts.js` plots."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import groupby
from typing import Any

from node.api.shapes import Job
from node.base.ml.metrics import C_INDEX
from node.base.ml.selection import LOSS
from node.learning.spec.job import JobSpec
from node.web.i18n import Translations
from node.web.rounds import Curve, Metrics

COLOURS = 8
TRAINING_LOSS = "local:"
"""The key of the training loss. No metric has an empty name."""
METRICS: Mapping[str, tuple[str, bool]] = {
    "auc": ("AUC", True),
    "accuracy": ("Accuracy", True),
    "f1": ("F1", True),
    "log_loss": ("Log loss", False),
    "calibration_error": ("Calibration error", False),
    "r_squared": ("R²", True),
    "mean_error": ("Mean absolute error", False),
    C_INDEX: ("C-index", True),
    LOSS: ("Loss", False),
}
"""The title of each built-in metric, and whether higher values are better."""


@dataclass(frozen=True, slots=True)
class Segment:
    """Consecutive rounds of a mean that the same members have scored."""

    first: int
    last: int
    label: str
    """Such as "3 of 4". Empty if all participants have scored."""


@dataclass(frozen=True, slots=True)
class Series:
    """A line in a chart."""

    label: str
    colour: str
    """The name of a CSS variable."""
    style: str
    """bold, thin or dashed."""
    curve: Curve
    best_round: int | None = None
    """The point to circle."""
    segments: Sequence[Segment] = ()
    """The line breaks between them, because a mean over other members is not comparable."""


@dataclass(frozen=True, slots=True)
class Chart:
    """One metric by training round. All texts are translated."""

    title: str
    caption: str
    axis: str
    series: Sequence[Series]
    best_round: int | None = None
    """The round to mark with a vertical line."""
    is_boosting: bool = False

    def as_json(self, translate: Translations) -> dict[str, Any]:
        """The chart's description for `charts.js`."""
        rounds = sorted({number for series in self.series for number in series.curve})
        return {
            "x": translate("Boosting round") if self.is_boosting else translate("Training round"),
            "y": self.axis,
            "best": self.best_round if self.best_round in rounds else None,
            "bestLabel": translate("Best: round {number}", number=self.best_round),
            "rounds": rounds,
            "series": [
                {
                    "label": series.label,
                    "colour": series.colour,
                    "style": series.style,
                    "best": series.best_round if series.best_round in series.curve else None,
                    "segments": [asdict(segment) for segment in series.segments],
                    "values": [float(f"{series.curve[at]:.6g}") if at in series.curve else None for at in rounds],
                }
                for series in self.series
            ],
        }


def title_of(name: str, translate: Translations) -> str:
    """A metric's title. A program's own metrics keep their names."""
    return translate(METRICS[name][0]) if name in METRICS else name


def selection_chart(job: Job, metrics: Metrics, org: str, translate: Translations) -> Chart | None:
    """The metric that selects the best round: the published values, and this member's exact ones."""
    if boosting := job.get("boosting"):
        return _pooled_chart(
            loss_title(boosting["loss"], translate, is_weighted=boosting["is_weighted"]), metrics, translate
        )
    name = JobSpec.from_json(job["recipe"]).selection.name
    members = _member_series(job, metrics, translate)
    exact = Series(translate("{org} (exact)", org=org), _colour(job, org), "dashed", metrics.local.get(name, {}))
    if metrics.mean and job.get("pooled_metrics"):
        source = translate("The mean is weighted by validation examples, and known only to the participants.")
    elif metrics.mean:
        source = translate("Members publish rounded values. The mean is weighted by rows.")
    else:
        source, exact = translate("Known only to this member."), replace(exact, label=org, style="bold")
    segments = segments_of(job, metrics, translate)
    if len(segments) > 1:
        source += " " + translate("The line breaks where other members scored, so compare only within a segment.")
    mean = Series(translate("Mean of members"), "ink", "bold", metrics.mean, metrics.best_round, segments)
    series = [one for one in (mean, *members, exact) if one.curve]
    title = title_of(name, translate)
    heading, caption = translate("{measure} on held-out data", measure=title), _direction(name, job, translate) + source
    return Chart(heading, caption, title, series, metrics.best_round) if series else None


def segments_of(job: Job, metrics: Metrics, translate: Translations) -> list[Segment]:
    """Split the rounds of the mean wherever its scorers change."""
    total = len(job["participants"])
    segments = []
    for scorers, run in groupby(sorted(metrics.scorers), metrics.scorers.__getitem__):
        rounds = list(run)
        label = translate("{count} of {all}", count=len(scorers), all=total) if len(scorers) < total else ""
        segments.append(Segment(rounds[0], rounds[-1], label))
    return segments


def _member_series(job: Job, metrics: Metrics, translate: Translations) -> list[Series]:
    """A line for each member, or their range if there are more members than colours."""
    if len(job["participants"]) <= COLOURS:
        return [Series(org, _colour(job, org), "thin", metrics.published.get(org, {})) for org in job["participants"]]
    by_round = defaultdict[int, list[float]](list)
    for curve in metrics.published.values():
        for number, value in curve.items():
            by_round[number].append(value)
    highest = {number: max(values) for number, values in by_round.items()}
    lowest = {number: min(values) for number, values in by_round.items()}
    return [
        Series(translate("Highest member"), "quiet", "thin", highest),
        Series(translate("Lowest member"), "quiet", "thin", lowest),
    ]


def _pooled_chart(title: str, metrics: Metrics, translate: Translations) -> Chart | None:
    training, validation = metrics.pooled.get("training", {}), metrics.pooled.get("validation", {})
    series = [
        Series(translate("Training loss"), "quiet", "dashed" if validation else "bold", training),
        Series(translate("Held-out loss"), "ink", "bold", validation, metrics.best_round),
    ]
    heading = translate("{measure}, {kind}", measure=title, kind=translate("pooled"))
    caption = f"{translate('Lower is better.')} {translate('Known to all participants.')}"
    shown = [one for one in series if one.curve]
    return Chart(heading, caption, title, shown, metrics.best_round, is_boosting=True) if shown else None


def loss_title(loss: str, translate: Translations, *, is_weighted: bool = False) -> str:
    """The title of a tree job's loss."""
    title = "RMSE" if loss == "rmse" else title_of(loss, translate)
    return translate("{measure} (weighted)", measure=title) if is_weighted else title


def local_names(job: Job, metrics: Metrics) -> list[str]:
    """The metrics that `local_chart` can show, starting with the loss."""
    if job.get("boosting"):
        return list(metrics.local)
    names = [name for name in metrics.local if name not in (JobSpec.from_json(job["recipe"]).selection.name, LOSS)]
    return [LOSS, *names] if metrics.training_loss or LOSS in metrics.local else names


def local_chart(job: Job, metrics: Metrics, name: str, org: str, translate: Translations) -> Chart:
    """One of this member's unpublished metrics. The loss is shown for both training and held-out rows."""
    title, held_out = title_of(name, translate), metrics.local.get(name, {})
    if name == LOSS:
        series = [
            Series(translate("Training loss"), "quiet", "dashed" if held_out else "bold", metrics.training_loss),
            Series(translate("Held-out loss"), _colour(job, org), "bold", held_out),
        ]
    else:
        series = [Series(translate("{measure} on held-out data", measure=title), _colour(job, org), "bold", held_out)]
    return Chart(
        translate("{measure} at {org}", measure=title, org=org),
        _direction(name, job, translate) + translate("Known only to this member."),
        title,
        [one for one in series if one.curve],
        metrics.best_round,
        is_boosting=bool(job.get("boosting")),
    )


def comparable(job: Job, metrics: Metrics) -> dict[str, Curve]:
    """A job's curves by `SOURCE:NAME`. Published and local values never share a key: they describe different rows."""
    curves = {
        f"published:{JobSpec.from_json(job['recipe']).selection.name}": metrics.mean,
        **{f"local:{name}": curve for name, curve in metrics.local.items()},
        TRAINING_LOSS: metrics.training_loss,
    }
    if boosting := job.get("boosting"):
        curves[f"pooled:{boosting['loss']}"] = metrics.pooled.get("validation", {})
    return {key: curve for key, curve in curves.items() if curve}


def comparison_keys(jobs: Sequence[tuple[Job, Metrics]]) -> list[str]:
    """The curves that the jobs have: those that most share first, and among them the selection metrics."""
    counts = Counter(key for job, metrics in jobs for key in comparable(job, metrics))
    selected = {JobSpec.from_json(job["recipe"]).selection.name for job, _ in jobs}
    return sorted(
        counts, key=lambda key: (-counts[key], key.partition(":")[2] not in selected, key.startswith("local"))
    )


def comparison_title(key: str, translate: Translations) -> str:
    """The title of a key of `comparable`."""
    source, _, name = key.partition(":")
    if key == TRAINING_LOSS:
        return translate("Training loss")
    if source == "pooled":
        return translate("{measure} on held-out data", measure=loss_title(name, translate))
    if source == "local":
        return translate("{measure}, this member", measure=title_of(name, translate))
    return translate("{measure}, {kind}", measure=title_of(name, translate), kind=translate("mean of members"))


def comparison_chart(jobs: Sequence[tuple[Job, Metrics]], key: str, translate: Translations) -> Chart:
    """One metric, with a line for each job that has it."""
    name = key.partition(":")[2] or LOSS
    having = [(at, job, metrics) for at, (job, metrics) in enumerate(jobs) if key in comparable(job, metrics)]
    series = []
    for at, job, metrics in having:
        label = f"{job['name']} ({job['id'][:8]})"
        segments = segments_of(job, metrics, translate) if key.startswith("published:") else []
        series.append(Series(label, f"c{at}", "bold", comparable(job, metrics)[key], metrics.best_round, segments))
    directions = {_direction(name, job, translate) for _, job, _ in having}
    caption = directions.pop() if len(directions) == 1 else ""
    if key.startswith("published:") and not all(job.get("pooled_metrics") for _, job, _ in having):
        caption += translate("Members publish rounded values. The mean is weighted by rows.") + " "
    if any(one.best_round in one.curve for one in series):
        caption += translate("A circle marks a job's best round.")
    axis = loss_title(name, translate) if key.startswith("pooled:") else title_of(name, translate)
    is_boosting = all(job.get("boosting") for _, job, _ in having)
    return Chart(comparison_title(key, translate), caption, axis, series, is_boosting=is_boosting)


def _direction(name: str, job: Job, translate: Translations) -> str:
    """Which values are better, with a trailing space. Empty for a program's metric that the recipe doesn't describe."""
    selection = JobSpec.from_json(job["recipe"]).selection
    if name != selection.name and name not in METRICS:
        return ""
    is_maximized = selection.maximize if name == selection.name else METRICS[name][1]
    return (translate("Higher is better.") if is_maximized else translate("Lower is better.")) + " "


def _colour(job: Job, org: str) -> str:
    return f"c{job['participants'].index(org) % COLOURS}" if org in job["participants"] else "ink"
