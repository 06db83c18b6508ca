"""Prints how a model compares with naive rules."""

from node.app.text.scores import baseline_tables
from node.cli.basics import print_table, print_text
from node.learning.evaluation.reports import NaiveComparison


def print_naive(naive: NaiveComparison | None) -> None:
    """Print the scores, and say if the model loses."""
    if naive is None:
        return
    for table in baseline_tables(naive):
        print_table(*table)
    if naive.verdict:
        print_text(naive.verdict)
    if naive.advice:
        print_text(naive.advice)
