"""What the programs of this package are given, tables and training jobs, and how much they may tell of others' rows."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from node.app.formats.jobfile import read_job_file
from node.base.errors import ExplainedError
from node.base.metrics import STEPS, Evaluation
from node.base.table_formats import TABLE_KINDS

COUNT_STEP: Final = 5
"""Of others' rows, counts are told in steps of five, so that nothing tells of fewer."""


RESULTS: Final = "result.json"
"""The result of an earlier search."""


class InputError(ExplainedError):
    """The task lacks something that its program needs; the message says what to add."""


def table_in(data: str | None, config: Mapping[str, Any]) -> Path:
    """The table to work on: the data set that the task is about, or else the one table among its files."""
    places = [Path(path) for path in ([data] if data else config["files"].values())]
    found = [path for place in places for path in (sorted(place.iterdir()) if place.is_dir() else [place])]
    tables = [path for path in found if path.suffix.lower() in TABLE_KINDS]
    if len(tables) != 1:
        raise InputError(f"The task needs one table, as `data` or in `files`, and there are {len(tables)}.")
    return tables[0]


def file_in(config: Mapping[str, Any], *suffixes: str) -> Path:
    """The one file of the task with such an ending."""
    named = [name for name in config["files"] if Path(name).suffix.lower() in suffixes and name != RESULTS]
    found = [Path(config["files"][name]) for name in named]
    if len(found) != 1:
        raise InputError(f"The task needs one file in `files` that ends in {' or '.join(suffixes)}, not {len(found)}.")
    return found[0]


def job_in(config: Mapping[str, Any]) -> tuple[dict[str, Any], int]:
    """The recipe of the job file among the task's files, and the number of training rounds."""
    file = file_in(config, ".toml", ".json")
    described = read_job_file(file)
    recipe: dict[str, Any] = described["recipe"]
    require_no_program(recipe)
    return recipe, int(config.get("rounds", described["rounds"]))


def require_no_program(recipe: Mapping[str, Any]) -> None:
    """Built-in tasks run without a sandbox, so they must neither run a job's program nor open files that it names."""
    model = recipe.get("model")
    if isinstance(model, dict) and {"file", "source"} & model.keys():
        raise InputError("This task trains only Lepton's own models. For a program, write a task program of your own.")


def told(count: int) -> int:
    """A count of others' rows as it may leave."""
    return 0 if count < COUNT_STEP else round(count / COUNT_STEP) * COUNT_STEP


def figures(found: Evaluation, data: str | None) -> dict[str, Any]:
    """How good a model is; of others' rows in the steps in which members tell each other of training rounds."""
    if data is None:
        return {"score": found.headline, "accuracy": found.accuracy, "rows": found.rows}
    return {"score": None if found.told is None else found.told / STEPS}
