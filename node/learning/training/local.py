"""Trains a network for several rounds in this process."""

from collections.abc import Callable, Iterator

from node.learning.data.arrays import Floats, Indices
from node.learning.data.features import Features
from node.learning.program.seeding import round_secret
from node.learning.spec.preprocessing import Preprocessing
from node.learning.training.model import train
from node.learning.training.private import RoundReport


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
    on_private_round: Callable[[RoundReport], None] = lambda _report: None,
    on_batchnorm_progress: Callable[[list[float]], None] = lambda _progress: None,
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
            on_private_round=on_private_round,
            on_batchnorm_progress=on_batchnorm_progress,
        )
        yield parameters
