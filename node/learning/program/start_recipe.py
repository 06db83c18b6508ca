"""Names a start file in a program's recipe. It needs no torch, so the daemon can do it for an uploaded file."""

from node.base.buffers.views import Buffer
from node.learning.program.catalog import is_builtin
from node.learning.spec.columns import Numeric
from node.learning.spec.modelfile import start_of
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PLAIN_PYTORCH_VERSION, StartVersion


def with_start(recipe: Recipe, file: Buffer, version: StartVersion) -> Recipe:
    """Return a program's recipe for a new job of this version, which begins with this start file."""
    assert isinstance(recipe.model, Program)
    is_asked = recipe.standardize_targets or (is_builtin(recipe.model) and isinstance(recipe.label, Numeric))
    # Earlier versions always standardize, and their daemons don't know the field.
    standardize = is_asked and version >= PLAIN_PYTORCH_VERSION
    return recipe.model_copy(update={"start": start_of(file, version), "standardize_targets": standardize})
