"""Fuzz targets: recipes, statistics, preparations and model files, as training receives them from other members."""

import json
from collections.abc import Callable, Mapping
from pathlib import Path

from node.base.ml.ports import LearnerError
from node.base.types import OrgId
from node.learning.data.features import statistics_of
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import open_model, write_model
from node.learning.spec.preprocessing import prepare, read_preprocessing, write_preprocessing
from node.learning.spec.statistics import combine

Built = tuple[list[bytes], Callable[[bytes], bool]]

_RECIPE = json.dumps(
    {
        "label": "ill",
        "columns": [
            {"kind": "numeric", "name": "age", "missing": [0]},
            {"kind": "categorical", "name": "sex", "categories": ["f", "m"]},
        ],
        "model": {"kind": "mlp", "hidden": [5, 3]},
        "training": {"epochs": 3, "batch_rows": 8, "optimiser": "sgd", "learning_rate": 0.1},
        "seed": 7,
    }
).encode()
_ROWS = "age,sex,ill\n" + "".join(f"{20 + row},{'fm'[row % 2]},{int(row > 15)}\n" for row in range(30))


def _is_rejected(work: Callable[[bytes], object], data: bytes) -> bool:
    try:
        work(data)
    except LearnerError:
        return False
    return True


def _statistics(folder: Path) -> bytes:
    path = folder / "rows.csv"
    path.write_text(_ROWS)
    recipe = JobSpec.parse(_RECIPE).recipe
    return statistics_of(recipe, read_rows(recipe, path, labelled=True))


def recipe(folder: Path) -> Built:
    """A recipe from the ledger."""
    return [_RECIPE], lambda data: _is_rejected(JobSpec.parse, data)


def statistics(folder: Path) -> Built:
    """Another member's statistics, combined with one's own."""
    own = _statistics(folder)
    parsed = JobSpec.parse(_RECIPE).recipe

    def work(data: bytes) -> object:
        blobs: Mapping[OrgId, bytes] = {OrgId("ada"): own, OrgId("bob"): data}
        return write_preprocessing(prepare(parsed, combine(parsed, blobs)))

    return [own], lambda data: _is_rejected(work, data)


def _preprocessing(folder: Path) -> bytes:
    parsed = JobSpec.parse(_RECIPE).recipe
    return write_preprocessing(prepare(parsed, combine(parsed, {OrgId("ada"): _statistics(folder)})))


def preparation(folder: Path) -> Built:
    """A preparation inside a model file."""
    return [_preprocessing(folder)], lambda data: _is_rejected(read_preprocessing, data)


def model(folder: Path) -> Built:
    """A model file from another member."""
    plan = _preprocessing(folder)
    whole = write_model(plan, bytes(4 * read_preprocessing(plan).length))
    return [whole], lambda data: _is_rejected(open_model, data)


BUILDERS: dict[str, Callable[[Path], Built]] = {
    "recipe": recipe,
    "statistics": statistics,
    "preparation": preparation,
    "model": model,
}
