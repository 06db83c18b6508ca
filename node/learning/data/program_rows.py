"""Runs a program's `load_data` afresh, and notices if a program with its own loop ignores the data."""

from dataclasses import replace
from pathlib import Path
from typing import Final

from node.base.messages import Message
from node.base.sandbox.data_watch import watch_opens
from node.learning.data.placeholder_data import is_placeholder_data
from node.learning.data.rows import Rows
from node.learning.data.selection import Placeholders, Selection, weight_notes
from node.learning.program.errors import ProgramError
from node.learning.program.loader import config_of, program_function, wrap_program_errors
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import OWN_COUNTS_NOTE

NO_SCRIPT: Final = "The job has the settings of a script, but its program runs no training script. Draft the job again."
_opened: set[Path] = set()
"""The data that a program has opened. It may have cached that, and need not open it again."""


def read_program_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    """See `examples.read_rows`."""
    load = _script_rows if recipe.family.is_resident else _loaded_rows
    # Other programs may read lazily. These must have seen their data, because they count it.
    if not recipe.family.owns_loop or path in _opened or is_placeholder_data(path):
        return load(recipe, path, labelled=labelled)
    with watch_opens(path) as is_unopened:
        rows = load(recipe, path, labelled=labelled)
        if is_unopened():
            return replace(rows, notes=(*rows.notes, _unopened_warning(recipe)))
    _opened.add(path)
    return rows


def _loaded_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    # Imported here, because only these programs need torch.
    from node.learning.data.loading import load_rows
    from node.learning.program.instance import restart_program

    # `load_data` may set globals that `build_model` reads, so discard any model that was built before this call.
    restart_program()
    return load_rows(recipe, path, labelled=labelled)


def _script_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    """A script keeps its examples in its own process, and only states their numbers."""
    load_data = program_function(recipe, "load_data")
    with wrap_program_errors("load_data"):
        counted = None if load_data is None else load_data(str(path), config_of(recipe))
    if not isinstance(counted, Placeholders):
        raise ProgramError(NO_SCRIPT)
    examples = Selection(counted, counted.used_indices(holds_out=bool(recipe.held_out)))
    if not len(examples):
        raise ProgramError("load_data returned no examples.")
    return Rows(len(examples), {}, {}, None, (*weight_notes(recipe), OWN_COUNTS_NOTE), examples=examples)


def _unopened_warning(recipe: Recipe) -> str:
    program, source = (
        ("the script reached lepton.rounds", "lepton.data_path()")
        if recipe.family.is_resident
        else ("the Flower app ran a trial round", 'context.node_config["data-path"]')
    )
    return Message.finding(
        "data-not-opened",
        "{program} without opening your data, so it may train on something else, such as demo data. Check that "
        "it reads {source}",
        program=program,
        source=source,
    )
