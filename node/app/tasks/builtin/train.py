"""Trains a job's model on one table, on one machine, and returns the model file.

    program = "train"
    files = ["job.toml", "rows.csv"]
    needs = { cpu = 16, memory = "32 GB" }      # more than your own machine has, so that it runs in your lease
    config = { rounds = 20 }                    # default: the job's

The member that runs it receives a copy of the table. All rows are used; `validate` estimates how good the model is.
"""

import json
from pathlib import Path
from typing import Any

from node.app.tasks.builtin.inputs import NO_TRAINING_ON_DATA, InputError, job_in, table_in
from node.learning.evaluation.baseline import train_baseline

MODEL = "model.safetensors"


def split(config: dict[str, Any]) -> list[int]:
    """A single item."""
    return [0]


def run(item: Any, data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """Write the model file."""
    if data is not None:
        raise InputError(NO_TRAINING_ON_DATA)
    recipe, rounds = job_in(config)
    if rounds < 1:
        raise InputError(f"train: rounds must be a positive integer, not {rounds}.")
    table = table_in(data, config)
    Path(config["out"], MODEL).write_bytes(train_baseline(json.dumps(recipe).encode(), [table], rounds))
    # The value has no digest of the file, because the last bits of the weights differ between machines.
    return {"file": MODEL, "trained_on": table.name, "rounds": rounds}
