"""Training on rows of one owner, or on rows put together: what a network's model is compared with."""

from collections.abc import Iterator, Sequence
from pathlib import Path

import numpy as np

from node.base.types import OrgId
from node.learning.data.examples import read_rows
from node.learning.data.features import Matrix, features_of, labels_of, statistics_of, weights_of
from node.learning.data.table import Floats, Rows
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import Preprocessing, write_preprocessing
from node.learning.spec.recipe import parse_recipe
from node.learning.spec.statistics import combine
from node.learning.training.model import train
from node.learning.training.start_model import begun, prepare_from


def train_alone(recipe: bytes, data: Sequence[Path], rounds: int) -> bytes:
    """The model file of one model trained on all rows of `data`: as long and as carefully as the shared one.

    The same recipe, `rounds` training rounds of its local epochs, and these rows' own scaling. Nothing is withheld,
    as nothing leaves; a column without values is left without effect. Raises `LearnerError`.
    """
    declared, start = begun(parse_recipe(recipe))
    rows = _put_together([read_rows(declared, path, labelled=True) for path in data])
    blobs = {OrgId("alone"): statistics_of(declared, rows, withhold=False)}
    plan, parameters = prepare_from(declared, combine(declared, blobs, withheld=False), start)
    features, labels = features_of(plan, rows), labels_of(plan, rows)
    *_, parameters = train_rounds(plan, parameters, features, labels, rounds, weights_of(declared, rows))
    return write_model(write_preprocessing(plan), parameters)


def train_rounds(
    plan: Preprocessing, parameters: bytes, features: Matrix, labels: Floats, rounds: int, weights: Floats | None = None
) -> Iterator[bytes]:
    """The parameters after each training round of one member that nobody else trains with. Raises `LearnerError`."""
    for training_round in range(1, rounds + 1):
        parameters, _ = train(
            plan,
            parameters,
            features,
            labels,
            weights,
            training_round=training_round,
            stream="alone",
            progress=lambda _line: None,
        )
        yield parameters


def _put_together(read: Sequence[Rows]) -> Rows:
    """All rows as one table's, in their order."""
    return Rows(
        sum(rows.count for rows in read),
        {name: np.concatenate([rows.numeric[name] for rows in read]) for name in read[0].numeric},
        {name: np.concatenate([rows.codes[name] for rows in read]) for name in read[0].codes},
        np.concatenate([rows.labels for rows in read if rows.labels is not None]),
        (),
        weights=None if read[0].weights is None else np.concatenate([np.asarray(rows.weights) for rows in read]),
        examples=None if read[0].examples is None else np.concatenate([np.asarray(rows.examples) for rows in read]),
    )
