"""Compares the embedding tables of a program or a Flower app with those that its job declares."""

import re
from typing import Final

from torch import nn

from node.base.sandbox.bundle import files_in
from node.learning.program.embedding_tables import bare_parameters, embedding_tables, trainable_parameters
from node.learning.program.errors import ProgramError
from node.learning.program.loader import variables_of
from node.learning.program.modules import build
from node.learning.spec.families import FLOWER
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.shared_tables import PROGRAM_REMEDY, indexed_tables, undeclared_tables

_MAY_HAVE_TABLES: Final = re.compile(r"Embedding|Parameter\b")


def table_findings(recipe: Recipe, module: nn.Module | None = None) -> list[str]:
    """The findings for a job whose data is loaded. `module` is the program's, if it has been built."""
    program = recipe.model
    if not isinstance(program, Program) or recipe.privacy is not None:
        return []
    if recipe.family is FLOWER:
        tables = getattr(variables_of(recipe).get("app"), "tables", [])
        return undeclared_tables(tables, program.config, PROGRAM_REMEDY)
    if module is None:
        module = _built_if_suspect(recipe, program)
    if module is None:
        return []
    parameters = trainable_parameters(module)
    indexed = indexed_tables(bare_parameters(module, parameters), files_in(program.source))
    return undeclared_tables([*embedding_tables(module, parameters), *indexed], program.config, PROGRAM_REMEDY)


def _built_if_suspect(recipe: Recipe, program: Program) -> nn.Module | None:
    """Building may load gigabytes, which an approval otherwise doesn't need."""
    if not _MAY_HAVE_TABLES.search(program.source):
        return None
    try:
        return build(recipe)
    except ProgramError:
        return None  # It fails again before its first update, and that failure is reported.
