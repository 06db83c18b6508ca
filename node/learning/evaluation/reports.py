"""The results of `lepton model evaluate`, `lepton model compare` and `lepton model finetune`.

A program's worker sends these as JSON, so every field is bounded. This module must not import torch.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final, Literal

from pydantic import ConfigDict, Field, StringConstraints, TypeAdapter, with_config

from node.base.ml.metrics import BUILT_IN_METRICS, METRICS_MAX
from node.base.ml.selection import METRIC_NAME

ROC_POINTS_MAX: Final = 201
NOTES_MAX: Final = 2048
TRACES_MAX: Final = 8
TRACE_POINTS_MAX: Final = 400
GROUP_CHARACTERS_MAX: Final = 100

_FINITE: Final = ConfigDict(allow_inf_nan=False, extra="forbid", defer_build=True)
_Name = Annotated[str, StringConstraints(pattern=METRIC_NAME)]
_Count = Annotated[int, Field(ge=0, le=2**53)]
_Proportion = Annotated[float, Field(ge=0, le=1)]
_Text = Annotated[str, StringConstraints(max_length=GROUP_CHARACTERS_MAX)]
_SpanText = Annotated[str, StringConstraints(pattern=r"^[0-9a-z.+-]{0,32}$")]
_Notes = Annotated[tuple[str, ...], Field(max_length=NOTES_MAX)]

ModelName = Literal["local_only", "federated", "fine_tuned"]
Verdict = Literal["better", "worse", "inconclusive", "too_few_rows"]
Inclusion = Literal["none", "some", "unknown"]
NaiveRule = Literal["last_value", "seasonal", "rolling_mean", "training_mean", "scored_mean"]
NaiveMetric = Literal["r_squared", "mean_error", "auc"]

MODEL_TITLES: Final[dict[ModelName, str]] = {
    "local_only": "local-only",
    "federated": "federated",
    "fine_tuned": "fine-tuned",
}
RULE_TITLES: Final[dict[NaiveRule, str]] = {
    "last_value": "last known value",
    "seasonal": "seasonal naive forecast",
    "rolling_mean": "rolling mean",
    "training_mean": "training mean",
    "scored_mean": "mean of these rows",
}
NAIVE_METRIC_TITLES: Final[dict[str, str]] = {"r_squared": "R²", "mean_error": "mean absolute error", "auc": "AUC"}


@dataclass(frozen=True, slots=True)
class JobSplit:
    """Reproduces the validation split that a member used in a job."""

    key: str
    """The member's split key, in hexadecimal."""
    approved_rows: int
    """The row count on the ledger."""
    validation_rows: int | None
    """The number of rows on which the daemon evaluated the model, if it did."""
    partition: str = "0/1"
    """The member's position among the participants, by which a program may select its examples."""
    read_as: Sequence[str] = ()
    """The hints with which the member approved its table."""


@dataclass(frozen=True, slots=True)
class Search:
    """The search that trains the local-only and the fine-tuned model."""

    rounds_max: int
    learning_rate: float | None = None
    """The only rate to try for fine-tuning. By default, both models try the same ones."""


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class Estimate:
    """A metric, or the difference between two."""

    value: float
    standard_error: Annotated[float, Field(ge=0)] | None
    """The uncertainty from the sample of rows, not from training. None if there are too few rows to estimate it."""


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class CalibrationBin:
    """One point of a reliability diagram."""

    predicted: _Proportion
    """The mean predicted probability: of the positive class, or with more than two classes, of the likeliest one."""
    observed: _Proportion
    rows: _Count


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class RuleScores:
    """The metrics of a model and of rules that need no training, on the rows that all of them can predict."""

    rows: _Count
    metric: NaiveMetric
    """The metric that decides whether the model beats a rule."""
    model: dict[NaiveMetric, float]
    rules: dict[NaiveRule, dict[NaiveMetric, float]]
    season: _SpanText = ""
    """How far the seasonal naive forecast looks back, such as `7d`."""
    window: _SpanText = ""
    """The window of the rolling mean."""

    @property
    def unbeaten(self) -> tuple[NaiveRule, ...]:
        """The rules that score at least as well as the model."""
        sign = -1 if self.metric == "mean_error" else 1
        own = sign * self.model.get(self.metric, math.nan)
        return tuple(rule for rule, values in self.rules.items() if sign * values.get(self.metric, math.nan) >= own)

    def title(self, rule: NaiveRule) -> str:
        """The rule's name in a table."""
        span = {"seasonal": self.season, "rolling_mean": self.window}.get(rule)
        return f"{RULE_TITLES[rule]} ({span})" if span else RULE_TITLES[rule]


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class NaiveComparison(RuleScores):
    """How a model compares with naive rules. If it forecasts several steps, each row has a random one."""

    first_step: RuleScores | None = None
    """The same rows, each forecast one step ahead."""
    last_step: RuleScores | None = None
    """The same rows, each forecast a whole horizon ahead."""

    @property
    def steps(self) -> dict[str, RuleScores]:
        """The scores of single steps, by title."""
        steps = {"first step": self.first_step, "last step": self.last_step}
        return {title: scores for title, scores in steps.items() if scores is not None}

    @property
    def verdict(self) -> str:
        """Sentences that name the unbeaten rules, or an empty string."""
        subjects: list[tuple[str, RuleScores]] = [("The model", self)]
        subjects += [(f"At the {title}, the model", scores) for title, scores in self.steps.items()]
        return " ".join(
            f"{subject} does not beat the {' or the '.join(map(scores.title, scores.unbeaten))} in "
            f"{NAIVE_METRIC_TITLES[scores.metric]}."
            for subject, scores in subjects
            if scores.unbeaten
        )

    @property
    def advice(self) -> str:
        """What to try if a forecast loses, or an empty string."""
        if not self.verdict or "last_value" not in self.rules:
            return ""
        return "Try a longer log, or a draft with another --model. Otherwise, use the naive rule."


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class Trace:
    """One group's latest rows, for a plot."""

    group: _Text
    is_dates: bool
    """Whether the times are seconds since 1970 on the local clock, instead of a counter."""
    points: Annotated[tuple[tuple[float, float, float], ...], Field(min_length=1, max_length=TRACE_POINTS_MAX)]
    """(time, actual value, prediction), oldest first."""
    band: Annotated[tuple[tuple[float, float], ...], Field(max_length=TRACE_POINTS_MAX)] = ()
    """The bounds of each point's prediction interval, if the report has a `Coverage`."""


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class Coverage:
    """How often the intervals from the earlier half of a forecast's rows hold in the later half."""

    level: _Proportion
    rows: _Count
    """The number of later rows."""
    covered: _Proportion


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class ModelReport:
    """One model's results on labelled rows."""

    rows: _Count
    metric: _Name
    """The name of the job's selection metric, such as `auc`."""
    maximize: bool
    """Whether a higher value of that metric is better."""
    has_enough_rows: bool
    """Whether there are at least 50 rows in 20 groups, and for AUC, F1 or the C-index, 10 of each class or events."""
    metrics: Annotated[dict[_Name, Estimate], Field(max_length=METRICS_MAX + len(BUILT_IN_METRICS) + 3)]
    """The metrics that are defined on these rows, by name."""
    roc: Annotated[tuple[tuple[_Proportion, _Proportion], ...], Field(max_length=ROC_POINTS_MAX)] = ()
    """(false positive rate, true positive rate) points. With more than two classes, the one-vs-rest macro average."""
    calibration: Annotated[tuple[CalibrationBin, ...], Field(max_length=ROC_POINTS_MAX)] = ()
    """The non-empty probability bins. Like `roc`, only for classifiers."""
    notes: _Notes = ()
    naive: NaiveComparison | None = None
    """The baselines of a regression on a table, or of a classifier of a series."""
    traces: Annotated[tuple[Trace, ...], Field(max_length=TRACES_MAX)] = ()
    """What the plot shows. Empty unless one was requested."""
    coverage: Coverage | None = None
    """The test of the prediction intervals of a forecast that corrects a naive rule, if there are enough rows."""

    @property
    def headline(self) -> Estimate | None:
        """The selection metric, or None if it is undefined on these rows."""
        return self.metrics.get(self.metric)


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class Difference:
    """A paired comparison of two models by the selection metric."""

    model: ModelName
    baseline: ModelName
    estimate: Estimate | None
    """The model's metric minus the baseline's. None if either is undefined."""
    verdict: Verdict
    """`better` and `worse` mean that the 95% confidence interval excludes 0."""

    @property
    def sentence(self) -> str:
        """The verdict in words."""
        model, baseline = MODEL_TITLES[self.model], MODEL_TITLES[self.baseline]
        if self.verdict == "too_few_rows":
            return f"There are too few validation rows to compare the {model} and {baseline} models."
        if self.verdict == "inconclusive":
            return f"The {model} and {baseline} models do not differ significantly."
        return f"The {model} model is {self.verdict} than the {baseline} model."


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class Schedule:
    """The training settings that did best on the tuning rows."""

    learning_rate: float
    rounds: _Count
    """0 if training did not improve on the starting model."""


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class ModelComparison:
    """Local-only, federated and fine-tuned models on the same validation rows."""

    training_rows: _Count
    tuning_rows: _Count
    """How many of the training rows were set aside to choose each `Schedule`."""
    local_only: ModelReport | None
    """None if that model could not be trained. `notes` then says why."""
    federated: ModelReport
    fine_tuned: ModelReport
    local_only_schedule: Schedule | None
    fine_tuned_schedule: Schedule
    differences: Annotated[tuple[Difference, ...], Field(max_length=3)]
    notes: _Notes = ()

    @property
    def reports(self) -> dict[ModelName, ModelReport]:
        """The reports of the models that exist."""
        shared: dict[ModelName, ModelReport] = {"federated": self.federated, "fine_tuned": self.fine_tuned}
        return shared if self.local_only is None else {"local_only": self.local_only, **shared}


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class PairedReport:
    """A report with the error terms of its selection metric, which a paired comparison needs."""

    report: ModelReport
    terms: tuple[float, ...] | None


@with_config(_FINITE)
@dataclass(frozen=True, slots=True)
class PairedReports:
    """A worker's results on the same rows."""

    reports: Annotated[tuple[PairedReport, ...], Field(max_length=2)]


@dataclass(frozen=True, slots=True)
class TrainingOverlap:
    """Whether this member has trained on the compared rows in one job."""

    source: str
    """The id of a model's job or of a job that it continues, or else the name of a model file."""
    includes: Inclusion
    rows: int | None = None
    """How many of the compared rows equal a training row, if Lepton can count them."""
    reason: str = ""
    """Why that is unknown."""


@dataclass(frozen=True, slots=True)
class VersionComparison:
    """Two models on the same rows, by the second one's selection metric."""

    first: ModelReport
    second: ModelReport
    difference: Estimate | None
    """The second model's metric minus the first's. None if either is undefined."""
    verdict: Verdict | Literal["untested"]
    """On the second model. `better` and `worse` mean that the 95% confidence interval excludes 0. `untested` means
    that its code, such as a script, reports only totals."""
    training_rows: Inclusion
    """Whether the rows include any that this member has trained either model on."""
    overlaps: tuple[TrainingOverlap, ...]
    """The same for each job."""
    notes: tuple[str, ...] = ()


PAIRED_REPORTS: Final = TypeAdapter(PairedReports)
MODEL_REPORT: Final = TypeAdapter(ModelReport)
MODEL_COMPARISON: Final = TypeAdapter(ModelComparison)
