"""Runs a program's `load_data` afresh, and notices if a program with its own loop ignores the data."""

from dataclasses import replace
from pathlib import Path

from node.base.messages import Message
from node.base.sandbox.data_watch import watch_opens
from node.learning.data.loading import load_rows
from node.learning.data.placeholder_data import is_placeholder_data
from node.learning.data.rows import Rows
from node.learning.program.instance import restart_program
from node.learning.spec.recipe import Recipe

_opened: set[Path] = set()
"""The data that a program has opened. It may have cached that, and need not open it again."""


def read_program_rows(recipe: Recipe, path: Path, *, labelled: bool) -> Rows:
    """See `examples.read_rows`."""
    # `load_data` may set globals that `build_model` reads, so discard any model that was built before this call.
    restart_program()
    # Other programs may read lazily. These must have seen their data, because they count it.
    if not recipe.family.owns_loop or path in _opened or is_placeholder_data(path):
        return load_rows(recipe, path, labelled=labelled)
    with watch_opens(path) as is_unopened:
        rows = load_rows(recipe, path, labelled=labelled)
        if is_unopened():
            return replace(rows, notes=(*rows.notes, _unopened_warning(recipe)))
    _opened.add(path)
    return rows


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
