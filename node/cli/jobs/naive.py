"""Prints how a model compares with naive rules."""

from node.app.text.units import counted
from node.base.ml.metrics import format_metric
from node.cli.basics import print_table, print_text
from node.learning.evaluation.reports import NAIVE_METRIC_TITLES, NaiveComparison


def print_naive(naive: NaiveComparison | None) -> None:
    """Print the scores, and say if the model loses."""
    if naive is None:
        return
    scores = {"model": naive.model} | {naive.title(rule): values for rule, values in naive.rules.items()}
    rows = [
        (name, *(format_metric(values[metric]) if metric in values else "undefined" for metric in naive.model))
        for name, values in scores.items()
    ]
    header = ["", *(NAIVE_METRIC_TITLES[metric] for metric in naive.model)]
    print_table(f"baselines, on the same {counted(naive.rows, 'row')}", header, rows)
    if naive.verdict:
        print_text(naive.verdict)
    if naive.advice:
        print_text(naive.advice)
