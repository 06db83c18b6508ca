"""Where training begins: with parameters from the seed, or with those in a file that the proposer gives to all.

A program's first parameters come from a library's random generator, which promises nothing between versions. So only
the proposer draws them.
"""

import numpy as np
from pydantic import ValidationError

from node.base.errors import describe_errors
from node.base.ports import LearnerError
from node.learning.program.instance import build_reproducibly
from node.learning.program.loader import frozen_digests, shared_tensors
from node.learning.spec.modelfile import is_model, open_model, open_start, require_start, start_of, write_start
from node.learning.spec.preprocessing import Preprocessing, prepare, read_preprocessing
from node.learning.spec.recipe import Program, Recipe
from node.learning.spec.statistics import Scaling
from node.learning.training.initialization import initial_parameters


def first_parameters(recipe: Recipe) -> bytes:
    """The file with what the recipe's program begins with here. Raises `LearnerError`."""
    module = build_reproducibly(recipe)
    tensors = {name: value.cpu().numpy().astype("<f4") for name, value in shared_tensors(module).items()}
    if not all(np.isfinite(value).all() for value in tensors.values()):
        raise LearnerError("The program's model begins with parameters that are not finite numbers.")
    _, frozen = frozen_digests(module)
    return write_start(tensors, frozen)


def begun(recipe: Recipe) -> tuple[Recipe, bytes]:
    """The recipe with its program's first parameters, drawn here, and the file of them; else as it is."""
    if not isinstance(recipe.model, Program) or recipe.start is not None:
        return recipe, b""
    file = first_parameters(recipe)
    return recipe.model_copy(update={"start": start_of(file)}), file


def prepare_from(recipe: Recipe, scaling: Scaling, start: bytes) -> tuple[Preprocessing, bytes]:
    """The preparation and the first parameters; `start` is the file of them, empty where the recipe names none.

    Raises `LearnerError`.
    """
    if recipe.start is None:
        if isinstance(recipe.model, Program):
            raise LearnerError("The recipe has a program and no `start`: propose it with lepton job propose.")
        preparation = prepare(recipe, scaling)
        return preparation, initial_parameters(preparation)
    require_start(start, recipe.start)
    if is_model(start):
        return _go_on_from(recipe, start)
    tensors, parameters = open_start(start, recipe.start)
    return prepare(recipe, scaling, tensors), parameters


def _go_on_from(recipe: Recipe, model: bytes) -> tuple[Preprocessing, bytes]:
    """An earlier model's preparation for this recipe: its parameters belong to the way in which it scaled rows."""
    before, parameters = open_model(model)
    known = read_preprocessing(before)
    try:
        return known.model_validate({**dict(known), "recipe": recipe}), parameters
    except ValidationError as error:
        raise LearnerError(f"The job cannot go on from that model: {describe_errors(error)}.") from error
