"""Helpers for the built-in programs: finding their inputs, and rounding what they disclose about a dataset."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.app.formats.jobfile import read_job_file
from node.base.errors import ExplainedError
from node.base.metrics import STEPS, Evaluation
from node.base.table_formats import TABLE_KINDS

COUNT_STEP: Final = 5
"""Counts over a dataset are rounded to multiples of this, so that smaller groups are not revealed."""


RESULTS: Final = "result.json"
"""The result of an earlier search."""


class InputError(ExplainedError):
    """The task's inputs don't suit its program."""


def table_in(data: str | None, config: Mapping[str, Any]) -> Path:
    """The task's dataset, or else the only table among its files."""
    roots = [Path(path) for path in ([data] if data else config["files"].values())]
    paths = [path for root in roots for path in (sorted(root.iterdir()) if root.is_dir() else [root])]
    tables = [path for path in paths if path.suffix.lower() in TABLE_KINDS]
    if len(tables) != 1:
        raise InputError(f"The task needs exactly one table, in `data` or `files`, but has {len(tables)}.")
    return tables[0]


def file_in(config: Mapping[str, Any], *suffixes: str) -> Path:
    """The task's only file with one of these suffixes."""
    named = [name for name in config["files"] if Path(name).suffix.lower() in suffixes and name != RESULTS]
    paths = [Path(config["files"][name]) for name in named]
    if len(paths) != 1:
        raise InputError(f"The task needs one file in `files` that ends in {' or '.join(suffixes)}, not {len(paths)}.")
    return paths[0]


def job_in(config: Mapping[str, Any]) -> tuple[dict[str, Any], int]:
    """The recipe of the job file among the task's files, and the number of training rounds."""
    file = file_in(config, ".toml", ".json")
    described = read_job_file(file)
    if "privacy" in described:
        raise InputError(
            "This task trains without noise, so its scores are not differentially private. To run it anyway, remove "
            f"[privacy] from {file.name}."
        )
    recipe: dict[str, Any] = described["recipe"]
    require_no_program(recipe)
    return recipe, int(config.get("rounds", described["rounds"]))


def require_no_program(recipe: Mapping[str, Any]) -> None:
    """Built-in tasks run without a sandbox, so they must neither run a job's program nor open files that it names."""
    model = recipe.get("model")
    if isinstance(model, dict) and {"file", "source"} & model.keys():
        raise InputError(
            "This task trains only built-in model kinds, not programs. Write your own task program instead."
        )


def rounded_count(count: int) -> int:
    """Round a count for disclosure. Counts below `COUNT_STEP` become 0."""
    return 0 if count < COUNT_STEP else round(count / COUNT_STEP) * COUNT_STEP


def metrics(evaluation: Evaluation, data: str | None) -> dict[str, Any]:
    """A model's metrics. On a dataset, only the score, quantized like the scores reported in training rounds."""
    if data is None:
        return {"score": evaluation.headline, "accuracy": evaluation.accuracy, "rows": evaluation.rows}
    return {"score": None if evaluation.told is None else evaluation.told / STEPS}
