"""Local-only and centralized baselines, for comparison with a federated model."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from node.base.types import OrgId
from node.learning.data.examples import read_all_rows
from node.learning.data.features import Features, features_of, labels_of, statistics_of, weights_of
from node.learning.data.holdout import split_holdout
from node.learning.data.rows import Floats, Indices, Rows
from node.learning.evaluation.tree_baseline import train_trees
from node.learning.program.seeding import round_secret
from node.learning.spec.forest_codec import encode_forest
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import Preprocessing, write_preprocessing
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import train
from node.learning.training.private_gradients import FailedRows
from node.learning.training.start_model import with_start_file


def train_baseline(recipe_json: bytes, data: Sequence[Path], rounds: int, split_keys: Sequence[bytes] = ()) -> bytes:
    """Train one model on all files in `data`, and return the model file. Raises `LearnerError`.

    Uses the same recipe and number of rounds as the federated job, with scaling computed from these rows. Small groups
    are not suppressed and no noise is added, because nothing is shared. Empty columns are ignored. Trees stop early as
    in a job, so they don't train on the validation rows, which each file's key in `split_keys` selects.
    """
    recipe = JobSpec.parse(recipe_json).recipe
    if recipe.is_trees:
        files = zip(data, split_keys or [b""] * len(data), strict=True)
        splits = [split_holdout(recipe, read_all_rows(recipe, [path]), path, key) for path, key in files]
        preprocessing, forest = train_trees(recipe, splits, rounds)
        return write_model(write_preprocessing(preprocessing), encode_forest(forest))
    recipe, start = with_start_file(recipe.model_copy(update={"privacy": None}))
    rows = read_all_rows(recipe, data)
    preprocessing, parameters = initial_model(recipe, start, rows)
    features, labels = features_of(preprocessing, rows), labels_of(preprocessing, rows)
    *_, parameters = train_rounds(preprocessing, parameters, features, labels, rounds, weights_of(recipe, rows))
    return write_model(write_preprocessing(preprocessing), parameters)


def initial_model(recipe: Recipe, start: bytes, rows: Rows) -> tuple[Preprocessing, bytes]:
    """Return the preprocessing that these rows alone yield, and the initial parameters. Raises `LearnerError`."""
    blobs = {OrgId("alone"): statistics_of(recipe, rows, withhold=False)}
    return prepare_from(recipe, combine(recipe, blobs, withheld=False), start)


def train_rounds(
    preprocessing: Preprocessing,
    parameters: bytes,
    features: Features,
    labels: Floats | None,
    rounds: int,
    weights: Floats | None = None,
    *,
    persons: Indices | None = None,
    add_noise: bool = True,
    secret_seeds: bool = False,
    on_failed_rows: Callable[[FailedRows], None] = lambda _failed: None,
) -> Iterator[bytes]:
    """Train without aggregation, and yield the parameters after each round. Raises `LearnerError`.

    With `secret_seeds`, a custom program is seeded as in a job. Otherwise it is reproducible.
    """
    for training_round in range(1, rounds + 1):
        parameters, _ = train(
            preprocessing,
            parameters,
            features,
            labels,
            weights,
            training_round=training_round,
            stream="alone",
            progress=lambda _line: None,
            persons=persons,
            add_noise=add_noise,
            secret=round_secret(preprocessing.recipe) if secret_seeds else None,
            is_alone=True,
            on_failed_rows=on_failed_rows,
        )
        yield parameters
