"""The words for a model's scores on labelled rows, which the commands and the dashboard share."""

from typing import Final

from node.app.text.units import counted
from node.app.text.words import word
from node.base.messages import Message
from node.base.ml.metrics import C_INDEX, REPORTED_ROWS_MIN, format_metric
from node.learning.evaluation.reports import (
    NAIVE_METRIC_TITLES,
    RULE_TITLES,
    Estimate,
    ModelReport,
    NaiveComparison,
    NaiveRule,
    RuleScores,
)

METRIC_TITLES: Final = {
    **NAIVE_METRIC_TITLES,
    "accuracy": "accuracy",
    "f1": "F1",
    "log_loss": "log loss",
    "calibration_error": "calibration error",
    "average_precision": "average precision",
    "average_precision_first": "average precision, first class",
    "rmse": "RMSE",
    "weighted_log_loss": "weighted log loss",
    "weighted_rmse": "weighted RMSE",
    C_INDEX: "C-index",
}
TOO_FEW_ROWS: Final = Message.of(
    "A reliable result needs at least 50 rows, including 10 of each class or 10 events. If the job groups rows, for "
    "example by patient, it also needs 20 groups."
)
_CHANCE: Final = {"auc": 0.5, C_INDEX: 0.5, "r_squared": 0.0}
"""The score of a model that ignores its inputs."""
_MARGIN_ERRORS: Final = 2
"""A score within this many standard errors of chance may be luck."""

Table = tuple[str, list[str], list[tuple[str, ...]]]
"""A title, the headings and the rows."""


def report_verdict(report: ModelReport, noun: str) -> str:
    """The selection metric, and whether it is good. `noun` is what a row is called."""
    score = report.headline
    title, rows = metric_title(report.metric), counted(report.rows, noun)
    text = Message.of("{metric} on {rows}: {score}", metric=title, rows=rows, score=with_error(score))
    if score is None and report.rows >= REPORTED_ROWS_MIN and report.metric == "r_squared":
        template = "{text}, because the label is constant in these rows. Judge the model by its errors below."
        return Message.of(template, text=text)
    if score is None or not report.has_enough_rows:
        template = "{text}. There are too few rows to evaluate the model reliably. {needed}"
        return Message.of(template, text=text, needed=TOO_FEW_ROWS)
    return with_verdict(
        text, report.metric, score.value, score.standard_error, maximize=report.maximize, naive=report.naive
    )


def with_verdict(
    text: str, metric: str, value: float, error: float | None, *, maximize: bool, naive: NaiveComparison | None
) -> str:
    """Complete the sentence `text`, which gives a score, and say whether that score is good."""
    if naive is not None and naive.unbeaten:
        return Message.of("{text}. A naive rule does as well or better: see the baselines below.", text=text)
    if naive is not None and naive.verdict:
        titles = [word(title) for title, scores in naive.steps.items() if scores.unbeaten]
        steps = titles[0] if len(titles) == 1 else Message.of("first step and the last step")
        template = "{text}. A naive rule does as well or better at the {steps}: see the baselines below."
        return Message.of(template, text=text, steps=steps)
    if (chance := _CHANCE.get(metric)) is None:
        return Message.of("{text} (higher is better)." if maximize else "{text} (lower is better).", text=text)
    if value - _MARGIN_ERRORS * (error or 0) <= chance:
        template = "{text}. That is not clearly better than guessing, which scores {chance:g}."
        return Message.of(template, text=text, chance=chance)
    if naive is not None and "last_value" in naive.rules:
        # Even a useless forecast beats guessing.
        return Message.of("{text}. The model beats every naive rule: see the baselines below.", text=text)
    return Message.of("{text}. Guessing scores {chance:g}, and a perfect model 1.", text=text, chance=chance)


def metric_table(report: ModelReport) -> Table:
    """Each metric with its standard error."""
    rows: list[tuple[str, ...]] = [
        (metric_title(name), with_error(report.metrics.get(name))) for name in metric_names(report)
    ]
    return "", [Message.of("metric"), Message.of("value ± standard error")], rows


def baseline_tables(naive: NaiveComparison | None) -> list[Table]:
    """The scores of the model and of the naive rules: over all steps of a forecast, and then at single ones."""
    if naive is None:
        return []
    title = Message.of("baselines, at all steps" if naive.steps else "baselines")
    tables = [_baseline_table(title, naive)]
    for step, scores in naive.steps.items():
        tables.append(_baseline_table(Message.of("baselines, at the {step}", step=word(step)), scores))
    return tables


def metric_names(report: ModelReport) -> list[str]:
    """The selection metric, even if it is undefined, followed by the others."""
    return list(dict.fromkeys((report.metric, *report.metrics)))


def metric_title(metric: str) -> str:
    """A metric's name in a table. A program's own metrics keep theirs."""
    return word(METRIC_TITLES[metric]) if metric in METRIC_TITLES else metric


def with_error(estimate: Estimate | None) -> str:
    """Such as `0.908 ± 0.040`."""
    if estimate is None:
        return Message.of("undefined")
    if estimate.standard_error is None:
        return _number(estimate.value)
    if 1000 <= abs(estimate.value) < 1e9:
        return f"{estimate.value:,.0f} ± {estimate.standard_error:,.0f}"
    return f"{_number(estimate.value)} ± {_number(estimate.standard_error)}"


def _number(value: float) -> str:
    if 1000 <= abs(value) < 1e9:
        return f"{value:,.0f}"
    return f"{value:.3f}" if 0.001 <= abs(value) < 1 else format_metric(value)


def _baseline_table(title: str, scores: RuleScores) -> Table:
    by_name = {Message.of("model"): scores.model}
    by_name |= {_rule_title(scores, rule): values for rule, values in scores.rules.items()}
    undefined = Message.of("undefined")
    rows: list[tuple[str, ...]] = [
        (name, *(format_metric(values[metric]) if metric in values else undefined for metric in scores.model))
        for name, values in by_name.items()
    ]
    heading = Message.of("{title}, on the same {rows}", title=title, rows=counted(scores.rows, "row"))
    return heading, ["", *map(metric_title, scores.model)], rows


def _rule_title(scores: RuleScores, rule: NaiveRule) -> str:
    """`RuleScores.title`, whose name the dashboard can translate apart from its span."""
    return Message(word(RULE_TITLES[rule]), scores.title(rule).removeprefix(RULE_TITLES[rule]))
