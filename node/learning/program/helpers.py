"""Tells the hooks `collate`, `group_ids` and `evaluate` from a program's own helper functions with these names.

Programs that were written before these hooks existed must keep working. Such a program is a single file, and its job
has a label and names no metric.
"""

import inspect
import symtable
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any, Final

from node.base.limits import GROUP_IDS
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe

HOOK_PARAMETERS: Final = {
    "collate": ("examples",),
    "group_ids": ("data", "config"),
    "evaluate": ("model", "batches", "config"),
}


def is_helper(recipe: Recipe, name: str, function: Callable[..., Any]) -> bool:
    """Whether Lepton must leave the function alone, because the program uses it itself or it takes other arguments."""
    program = recipe.model
    assert isinstance(program, Program)
    if name not in HOOK_PARAMETERS or recipe.selected_metric is not None or name == recipe.privacy_unit == GROUP_IDS:
        return False
    return not _fits(name, function) or (program.sha256 is None and name in _used_globals(program.source))


def _fits(name: str, function: Callable[..., Any]) -> bool:
    try:
        bound = inspect.signature(function).bind(*HOOK_PARAMETERS[name])
    except TypeError, ValueError:
        return False
    # evaluate(model, loader, device) is a common helper with the same number of parameters.
    return name != "evaluate" or list(bound.arguments)[1:] == ["batches", "config"]


@lru_cache(maxsize=1)
def _used_globals(source: str) -> frozenset[str]:
    """The global names that the source reads, apart from recursive calls."""
    module = symtable.symtable(source, "program", "exec")
    names = {symbol.get_name() for symbol in module.get_symbols() if symbol.is_referenced()}
    for scope in module.get_children():
        names |= set(_globals_read(scope)) - {scope.get_name()}
    return frozenset(names)


def _globals_read(scope: symtable.SymbolTable) -> Iterator[str]:
    yield from (symbol.get_name() for symbol in scope.get_symbols() if symbol.is_global() and symbol.is_referenced())
    for child in scope.get_children():
        yield from _globals_read(child)
