"""Local-only and centralized baselines, for comparison with a federated model."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np

from node.learning.backends import backend_for
from node.learning.backends.interface import LocalJob
from node.learning.data.examples import read_all_rows
from node.learning.data.holdout import held_out_mask, split_holdout
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing


def train_baseline(
    recipe_json: bytes,
    data: Sequence[Path],
    rounds: int,
    split_keys: Sequence[bytes] = (),
    *,
    holds_out: bool = False,
    read_as: Sequence[str] = (),
) -> bytes:
    """Train one model on all files in `data`, and return the model file. Raises `LearnerError`.

    Uses the same recipe and number of rounds as the federated job, with scaling computed from these rows. Small groups
    are not suppressed and no noise is added, because nothing is shared. Empty columns are ignored. Trees stop early as
    in a job, so they don't train on the validation rows, which each file's key in `split_keys` selects. With
    `holds_out`, no model does.
    """
    recipe = JobSpec.parse(recipe_json).recipe.model_copy(update={"privacy": None})
    backend = backend_for(recipe)
    recipe, start = backend.with_start(recipe)
    files = list(zip(data, split_keys or [b""] * len(data), strict=True))
    if backend.stops_early:
        splits = [split_holdout(recipe, read_all_rows(recipe, [path], read_as), path, key) for path, key in files]
    else:
        rows = read_all_rows(recipe, data, read_as)
        if holds_out:
            masks = [held_out_mask(recipe, read_all_rows(recipe, [path], read_as), path, key) for path, key in files]
            rows = rows.part(np.flatnonzero(~np.concatenate(masks)))
        splits = [(rows, None)]
    preprocessing, parameters = backend.fit_local(LocalJob(recipe, start, splits, rounds))
    return write_model(write_preprocessing(preprocessing), parameters)
