"""Prints how a model compares with naive rules."""

from node.app.text.units import counted
from node.base.ml.metrics import format_metric
from node.cli.basics import print_table, print_text
from node.learning.evaluation.reports import NAIVE_METRIC_TITLES, NaiveComparison, RuleScores


def print_naive(naive: NaiveComparison | None) -> None:
    """Print the scores, and say if the model loses."""
    if naive is None:
        return
    _print_scores(f"baselines{', at all steps' if naive.steps else ''}", naive)
    for title, scores in naive.steps.items():
        _print_scores(f"baselines, at the {title}", scores)
    if naive.verdict:
        print_text(naive.verdict)
    if naive.advice:
        print_text(naive.advice)


def _print_scores(title: str, scores: RuleScores) -> None:
    by_name = {"model": scores.model} | {scores.title(rule): values for rule, values in scores.rules.items()}
    rows = [
        (name, *(format_metric(values[metric]) if metric in values else "undefined" for metric in scores.model))
        for name, values in by_name.items()
    ]
    header = ["", *(NAIVE_METRIC_TITLES[metric] for metric in scores.model)]
    print_table(f"{title}, on the same {counted(scores.rows, 'row')}", header, rows)
