"""Compares a study's columns with those of its owners' registered tables. It uses only the ledger, never rows."""

from collections import defaultdict
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

from node.analytics.spec.names import listed
from node.analytics.spec.plan import Plan
from node.api.datasets.catalog import DATA_SETS_MAX, data_sets_of, is_table
from node.app.folder.settings import Folder
from node.app.folder.stored_ledger import stored_ledger
from node.base.messages import Message
from node.base.spellings import match_names
from node.ledger.contracts import sharing
from node.ledger.state import Readable


def stored_column_notes(root: Path, plan: Plan, owners: Sequence[str]) -> list[str]:
    """`column_notes` by the ledger of the member in `root`. Blocking. Raises `OSError`."""
    with stored_ledger(Folder(root)) as state:
        return column_notes(state, plan, owners)


def column_notes(state: Readable, plan: Plan, owners: Sequence[str]) -> list[str]:
    """Name the owners that have no table with all of the plan's columns. Owners that lack the same share a note."""
    wanted = [name for name, column in plan.columns.items() if not column.expression]
    lacking = defaultdict[tuple[str, ...], list[str]](list)
    unknown = []
    for owner in owners:
        name, absent = _closest_table(state, owner, wanted)
        if not name:
            unknown.append(owner)
        elif absent:
            lacking[absent].append(f"{owner}/{name}")
    notes = [
        Message.finding(
            "owners-lack-columns",
            "the owners' closest data sets lack {columns}: {data_sets}. They can approve with other data or omit these "
            "columns, or you can amend the study",
            columns=listed(absent),
            data_sets=", ".join(data_sets),
        )
        for absent, data_sets in lacking.items()
    ]
    # If nobody has registered one, the study is meant for files.
    if 0 < len(unknown) < len(owners):
        notes.append(
            Message.finding(
                "owners-without-table",
                "the catalog has no table of {owners}, so it cannot tell whether they have the columns",
                owners=", ".join(unknown),
            )
        )
    return notes


def _closest_table(state: Readable, owner: str, wanted: Sequence[str]) -> tuple[str, tuple[str, ...]]:
    """The name of the owner's table that lacks the fewest columns, and those. The name is empty if it has no table."""
    tables = []
    for name, data_set in islice(data_sets_of(state, owner), DATA_SETS_MAX):
        if not is_table(data_set):
            continue
        names = [column.name for column in data_set.columns]
        present = set(match_names(wanted, names).values())
        absent = tuple(column for column in wanted if column not in present)
        # The ledger lists only the first columns of a wider table.
        if not absent or (present and len(names) == sharing.COLUMNS_MAX):
            return name, ()
        tables.append((name, absent))
    return min(tables, key=lambda table: len(table[1]), default=("", ()))
