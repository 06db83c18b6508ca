"""A table whose missing weights and labels are either empty or coded, and jobs that train on it."""

from typing import Any

import numpy as np

COLUMNS = [{"kind": "numeric", "name": "weight"}, {"kind": "numeric", "name": "age"}]
TRAINING = {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1}
RECIPE = {"label": "ill", "columns": COLUMNS, "held_out": True, "seed": 0}
LOGISTIC = RECIPE | {"model": {"kind": "logistic"}, "training": TRAINING, "reproducible": True}
TREES = RECIPE | {"model": {"kind": "trees", "max_depth": 2, "max_bin": 8}}


def coded_rows(code: str, seed: int = 0, count: int = 400, *, label_code: str = "") -> str:
    """CSV text with `code` in every eighth weight. With `label_code`, `ill` has it in every 50th row."""
    random, lines = np.random.default_rng(seed), ["weight,age,ill\n"]
    for row in range(count):
        weight, age = random.normal(70, 8), random.normal(55, 10)
        ill = int((weight - 70) / 4 + random.normal() > 0)
        label = label_code.strip() if label_code and row % 50 == 1 else ill
        lines.append(f"{code if row % 8 == 0 else round(weight)},{round(age)},{label}\n")
    return "".join(lines)


def job_of(recipe: dict[str, Any], **fields: Any) -> dict[str, Any]:
    """The content of a job file."""
    return {"name": "Illness", "purpose": "tests", "rounds": 2, "recipe": recipe, **fields}
