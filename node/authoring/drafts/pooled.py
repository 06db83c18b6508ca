"""The `pooled_metrics` line of a drafted job file."""

import json
from collections.abc import Mapping, Sequence

from node.ml.metrics import C_INDEX
from node.ml.pooling import POOLED_METRICS_MAX


def pooled_line(names: Sequence[str]) -> str:
    """The setting for these metrics. It leaves room for the job's own."""
    listed = json.dumps(list(names)[: POOLED_METRICS_MAX - 1])
    return f"pooled_metrics = {listed}    # in a secure job, members see only the weighted means"


def script_lines(metrics: Mapping[str, float]) -> list[str]:
    """The setting for what a script's `evaluate` has returned, if anything."""
    return [pooled_line(list(metrics))] if metrics else []


def table_lines(label_kind: str, event: str | None) -> str:
    """The setting for a table with this kind of label."""
    names = ["auc", "accuracy", "log_loss"]
    if event is not None:
        names = [C_INDEX]
    elif label_kind == "numeric":
        names = ["r_squared", "mean_error"]
    return f"{pooled_line(names)}\n"
