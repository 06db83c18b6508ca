"""Builds the start file with a program's initial parameters.

A program initializes its parameters with library random generators, which are not stable across versions. Only the
proposer runs that initialization, and it distributes the result as a start file.
"""

from node.base.messages import without_label
from node.base.ml.ports import LearnerError
from node.learning.program.instance import build_reproducibly
from node.learning.program.modules import frozen_digests, instance_variances, shared_tensors
from node.learning.program.start_recipe import with_start
from node.learning.program.stored_tensors import finite_start
from node.learning.program.table_findings import table_findings
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion
from node.learning.spec.size import require_size
from node.learning.training.model import check_private_program


def build_start_file(
    recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION, *, is_proposal: bool = False
) -> bytes:
    """Build the program's model and return its start file. Raises `LearnerError`.

    A proposal must declare the model's embedding tables, or every member's approval would stop.
    """
    module = build_reproducibly(recipe)
    if is_proposal and (undeclared := table_findings(recipe, module)):
        raise LearnerError("\n".join(map(without_label, undeclared)))
    plain = instance_variances(module) if version >= PLAIN_PYTORCH_VERSION else ()
    shared = shared_tensors(module, plain)
    require_size(sum(value.numel() for value in shared.values()))
    tensors = {name: value.cpu().numpy().astype("<f4", copy=False) for name, value in shared.items()}
    _, frozen = frozen_digests(module)
    del module, shared
    if recipe.privacy is not None:
        check_private_program(recipe)
    return finite_start(tensors, frozen)


def with_start_file(recipe: Recipe, version: StartVersion = PLAIN_PYTORCH_VERSION) -> tuple[Recipe, bytes]:
    """Return the recipe and a new start file if its program needs one, otherwise the unchanged recipe and b""."""
    if not isinstance(recipe.model, Program) or recipe.start is not None:
        return recipe, b""
    file = build_start_file(recipe, version)
    return with_start(recipe, file, version), file
