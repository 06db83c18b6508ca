"""The standard error of a score, for commands that know a member's metrics and counts but not its predictions.

It assumes independent rows. With the predictions, use `influence.py`, which also accounts for groups.
"""

import math
from collections.abc import Mapping
from typing import Any

from node.base.ml.metrics import Evaluation, format_metric


def own_metrics(evaluation: Evaluation) -> dict[str, Any]:
    """An evaluation as JSON, for its own member only."""
    return evaluation.as_json() | {
        "rows": evaluation.rows,
        "headline": evaluation.headline,
        "auc_error": evaluation.auc_error,
    }


def standard_error(metric: str, scores: Mapping[str, Any], classes: int) -> float | None:
    """The error of an accuracy or a binary AUC. None for other metrics, and where it would be zero.

    `scores` is from `own_metrics`. `classes` counts the label's categories, which a 0/1 label doesn't have.
    """
    if metric not in ("auc", "accuracy") or metric in scores.get("metrics", {}):
        return None
    value = scores[metric]
    if value is None or not 0 < value < 1:
        return None
    if metric == "accuracy":
        return math.sqrt(value * (1 - value) / scores["rows"])
    error: float | None = scores["auc_error"]
    if error is None and classes == 2 and scores["fewest"]:
        # The counts don't say which category is the positive one. The rarer gives the larger error for a useful model.
        return Evaluation(value, None, scores["fewest"], scores["rows"] - scores["fewest"]).auc_error
    return error


def with_error(value: float, error: float | None) -> str:
    """Such as `0.921 ± 0.047`. An error that would read as zero is left out."""
    if error is None or not round(error, 3):
        return format_metric(value)
    return f"{format_metric(value)} ± {error:.3f}"
