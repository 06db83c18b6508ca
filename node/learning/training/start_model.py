"""Determines a job's initial parameters: from the seed, a start file or an earlier model.

A program initializes its parameters with library random generators, which are not stable across versions. Only the
proposer runs that initialization, and it distributes the result as a start file.
"""

import numpy as np
from pydantic import ValidationError

from node.base.errors import describe_errors
from node.base.ports import LearnerError
from node.learning.program.instance import build_reproducibly
from node.learning.program.loader import format_names, frozen_digests, shared_tensors
from node.learning.spec.modelfile import is_model, open_model, open_start, require_start, start_of, write_start
from node.learning.spec.preprocessing import Preprocessing, prepare, read_preprocessing
from node.learning.spec.recipe import Program, Recipe
from node.learning.spec.statistics import Scaling
from node.learning.training.initialization import initial_parameters
from node.learning.training.model import check_private_program


def build_start_file(recipe: Recipe) -> bytes:
    """Build the program's model and return its start file. Raises `LearnerError`."""
    module = build_reproducibly(recipe)
    tensors = {name: value.cpu().numpy().astype("<f4") for name, value in shared_tensors(module).items()}
    if names := [name for name, value in tensors.items() if not np.isfinite(value).all()]:
        raise LearnerError(
            f"build_model returned a model with NaN or infinite parameters: {format_names(names)}. "
            "Make constants such as masks buffers, with register_buffer."
        )
    _, frozen = frozen_digests(module)
    del module
    if recipe.privacy is not None:
        check_private_program(recipe)
    return write_start(tensors, frozen)


def with_start_file(recipe: Recipe) -> tuple[Recipe, bytes]:
    """Return the recipe and a new start file if its program needs one, otherwise the unchanged recipe and b""."""
    if not isinstance(recipe.model, Program) or recipe.start is not None:
        return recipe, b""
    file = build_start_file(recipe)
    return recipe.model_copy(update={"start": start_of(file)}), file


def prepare_from(recipe: Recipe, scaling: Scaling, start: bytes) -> tuple[Preprocessing, bytes]:
    """Return the preprocessing and the initial parameters. Raises `LearnerError`.

    `start` is the start file or model file that the recipe refers to, or empty if there is none.
    """
    if recipe.start is None:
        if isinstance(recipe.model, Program):
            raise LearnerError("The recipe has a program but no `start`. Use lepton job propose, which adds it.")
        preprocessing = prepare(recipe, scaling)
        return preprocessing, initial_parameters(preprocessing)
    require_start(start, recipe.start)
    if is_model(start):
        return _continue_from(recipe, start)
    tensors, parameters = open_start(start, recipe.start)
    return prepare(recipe, scaling, tensors), parameters


def _continue_from(recipe: Recipe, model: bytes) -> tuple[Preprocessing, bytes]:
    """Continue from an earlier model. Its scaling is reused, because the parameters were trained for it."""
    preprocessing_json, parameters = open_model(model)
    previous = read_preprocessing(preprocessing_json)
    changes = {"recipe": recipe, "epsilon_excludes_starting_model": recipe.is_private_with_start}
    try:
        return previous.model_validate(dict(previous) | changes), parameters
    except ValidationError as error:
        raise LearnerError(f"Cannot continue from this model: {describe_errors(error)}.") from error
