"""Loads a program, calls its functions and validates their results.

This executes untrusted code. A process that runs another member's program must be sandboxed by
`node.base.sandbox.sandbox`. This module must not import torch, which a script's worker doesn't need.
"""

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from node.base.ml.ports import LearnerError
from node.base.sandbox.source import TOP_LEVEL, run_source, why_it_failed
from node.learning.program.catalog import source_to_run
from node.learning.program.errors import ProgramError
from node.learning.program.helpers import is_helper
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import width_of
from node.learning.spec.privacy import PRIVACY_SETTING
from node.learning.spec.recipe import FILES_VARIABLE, Recipe
from node.learning.spec.settings import DATA_OFFSET_SETTING
from node.learning.spec.sums import SUMS_SETTING
from node.learning.spec.time_limit import TIME_LIMIT_SETTING

_NAMES_SHOWN_MAX: Final = 3


def variables_of(recipe: Recipe) -> dict[str, Any]:
    """Return the program's global variables. Raises `ProgramError`."""
    assert isinstance(recipe.model, Program)
    # A script is seeded in its own process.
    return _run(source_to_run(recipe.model), None if recipe.family.is_resident else recipe.seed)


def program_function(recipe: Recipe, name: str) -> Callable[..., Any] | None:
    """Return the program's function with this name, or None. Raises `ProgramError`."""
    function = variables_of(recipe).get(name) if isinstance(recipe.model, Program) else None
    return function if callable(function) and not is_helper(recipe, name, function) else None


@lru_cache(maxsize=1)
def _run(source: str, seed: int | None) -> dict[str, Any]:
    """Execute the source. Cached, because a second run would redefine the classes that the model uses."""
    if FILES_VARIABLE not in os.environ:
        raise ProgramError(f"Programs are disabled in this process: {FILES_VARIABLE} is not set.")
    if seed is not None:
        from node.learning.program.seeding import seed_everything

        seed_everything(seed)
    with wrap_program_errors(TOP_LEVEL):
        variables = vars(run_source(source))
    if not callable(variables.get("build_model")):
        raise ProgramError("The program must define build_model(config), which returns a torch.nn.Module.")
    return variables


def unload_program() -> None:
    """Make the next use of a program run its source again."""
    _run.cache_clear()


@contextmanager
def wrap_program_errors(function: str) -> Iterator[None]:
    """Convert exceptions from a program's function to a `ProgramError` with the function, line and cause."""
    try:
        yield
    except LearnerError:
        raise
    except Exception as error:
        # User code can raise anything.
        raise ProgramError(why_it_failed(function, error)) from error


def format_names(names: Sequence[str]) -> str:
    """Format the first few tensor names for an error message."""
    shown = ", ".join(f"`{name}`" for name in names[:_NAMES_SHOWN_MAX]) or "none"
    return shown + (f" and {len(names) - _NAMES_SHOWN_MAX} more" if len(names) > _NAMES_SHOWN_MAX else "")


def config_of(recipe: Recipe) -> dict[str, Any]:
    """Return the `config` argument of the program's functions: the job's settings plus those that Lepton adds."""
    assert isinstance(recipe.model, Program)
    files = {name: Path(os.environ[FILES_VARIABLE], name) for name in recipe.model.file_names}
    for_script = {
        SUMS_SETTING: recipe.sums,
        PRIVACY_SETTING: recipe.privacy,
        TIME_LIMIT_SETTING: recipe.time_limit,
        DATA_OFFSET_SETTING: 0 if recipe.start is None else recipe.start.data_offset,
    }
    return {
        **recipe.model.config,
        # Features per row.
        "inputs": None if recipe.uses_load_data else width_of(recipe),
        "outputs": max(1, len(recipe.classes)),
        "classes": list(recipe.classes),
        "seed": recipe.seed,
        "files": {name: str(path) for name, path in files.items()},
        **(for_script if recipe.family.is_resident else {}),
    }
