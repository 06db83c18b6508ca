"""`lepton data catalog`: which members have which variables."""

from typing import Annotated

import typer

from node.api.datasets.catalog_overview import Group, overview
from node.app.text.units import counted
from node.cli.basics import Json, print_json, print_note, print_table, print_text, sanitize, suggest
from node.cli.common import call_member

_HEADINGS = ("variable", "type", "unit", "levels or range", "meaning", "members")


def catalog(
    context: typer.Context,
    word: Annotated[
        str,
        typer.Argument(
            help="A part of a variable's name or meaning, or of a data set's name or label. OWNER/ lists one member's."
        ),
    ] = "",
    json: Json = False,
) -> None:
    """List the variables of all members' tables.

    Shows their types, and the levels and units of any published schema. Data sets with the same name share a table. It
    reads only the ledger, and publishes nothing. See docs/catalog.md.

    Example: lepton data catalog cholesterol
    """
    listed = call_member(context.obj, lambda member: member.data.catalog(word))
    if json:
        print_json(listed)
        return
    shown = overview(listed)
    for group in shown.groups:
        _print_group(group)
    if shown.hidden:
        print_note(f"not shown: {counted(shown.hidden, 'variable')}. Narrow the list with a WORD, or pass --json")
    if listed["truncated"]:
        print_note(f"these members have more data sets than fit: {', '.join(listed['truncated'])}. Try a longer WORD")
    if shown.groups:
        print_text(f"To draft a study, run: {suggest('study new')} --from-catalog {shown.groups[0].name}")
    elif word:
        print_text(f"No variable or data set matches {word!r}. To list all, run: {suggest('data catalog')}")
    else:
        print_text(f"No member has registered a table. An owner's admin does that with: {suggest('data add')}")


def _print_group(group: Group) -> None:
    rows = []
    for variable in group.variables:
        column = variable.column
        cells = (column["name"], column["type"], column["unit"], variable.values, column["meaning"], variable.members())
        # A line break in a name could pass for another row.
        rows.append([sanitize(cell, keep_newlines=False) for cell in cells])
    used = [at for at in range(len(_HEADINGS)) if any(row[at] for row in rows)]
    print_text(f"{group.name}, at {', '.join(entry['owner'] for entry in group.data_sets)}")
    print_table("", [_HEADINGS[at] for at in used], [[row[at] for at in used] for row in rows])
