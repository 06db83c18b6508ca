"""Cross-validation of a training job: each item trains on all folds but one, and evaluates on that one.

    program = "validate"
    files = ["job.toml"]
    data = ["cleveland/patients", "budapest/patients"]
    purpose = "heart research"
    config = { folds = 10 }             # default: 5

Every data owner runs all folds on its own rows, after approving this program. With a table in `files` in place of
`data`, the folds are spread over the lenders, and each of them receives a copy of the table.
"""

import json
from typing import Any

from node.app.tasks.builtin.inputs import job_in, metrics, table_in
from node.learning.evaluation.cross_validation import evaluate_fold

FOLDS = 5


def split(config: dict[str, Any]) -> list[int]:
    """One item per fold."""
    return list(range(config.get("folds", FOLDS)))


def run(item: Any, data: str | None, config: dict[str, Any]) -> list[dict[str, Any]]:
    """The metrics of one fold, or of all folds on a dataset."""
    recipe, rounds = job_in(config)
    text, table, folds = json.dumps(recipe).encode(), table_in(data, config), config.get("folds", FOLDS)
    chosen = [item] if data is None else range(folds)
    return [{"fold": fold, **metrics(evaluate_fold(text, table, rounds, fold, folds), recipe, data)} for fold in chosen]


def combine(results: list[list[dict[str, Any]]], config: dict[str, Any]) -> dict[str, Any]:
    """The mean and standard deviation of the folds' scores."""
    folds = sorted([fold for part in results for fold in part], key=lambda fold: fold["fold"])
    scores = [fold["score"] for fold in folds if fold["score"] is not None]
    mean = sum(scores) / len(scores) if scores else None
    spread = (sum((score - mean) ** 2 for score in scores) / len(scores)) ** 0.5 if mean is not None else None
    return {"score": mean, "spread": spread, "folds": folds}
