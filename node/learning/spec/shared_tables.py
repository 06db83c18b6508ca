"""The warnings about a script's tables whose rows only one member changes. This module must not import torch."""

from collections.abc import Mapping, Sequence
from typing import Final

from node.base.messages import Message

TABLES_SETTING: Final = "tables"
"""The key in a job's `config` for the names of the embedding tables that the members average."""
TABLES_NAMED_MAX: Final = 8
ROWS_FILE_VARIABLE: Final = "LEPTON_SCRIPT_ROWS"
"""Set only in a simulation: the file in which a site's script stores the rows that it has changed."""
ROWS_MIN: Final = 10
"""A smaller table holds kinds of input, such as the two segments of a text."""
CHANGED_SHARE_MIN: Final = 0.95
"""If a member changes fewer of a table's rows, many of them may be its alone."""
EXCLUSIVE_SHARE_MAX: Final = 0.1
"""Of the rows that any site changes."""

SHARED_TABLES: Final = (
    "The members average these embedding tables: {tables}. A row that only one member changes shows that member's "
    "data to all participants, even with secure aggregation. If a table's rows are persons, such as customers, the "
    "script must list it in `exclude`."
)
"""The dashboard translates it."""
_REMEDY: Final = (
    "The model shows every participant what such a row has learned, even with secure aggregation. Keep every table "
    "whose rows are persons, such as customers, at its member: list their names in the `exclude` of lepton.rounds."
)


def listed_tables(names: Sequence[str]) -> str:
    """The first names, for a message."""
    more = len(names) - TABLES_NAMED_MAX
    return ", ".join(names[:TABLES_NAMED_MAX]) + (f" and {more} more" if more > 0 else "")


def shared_tables_warning(names: Sequence[str]) -> str:
    """For an approver whose review has not named these tables."""
    return Message.finding("tables-shared", SHARED_TABLES, tables=listed_tables(names))


def few_rows_warning(counts: Mapping[str, tuple[int, int]]) -> list[str]:
    """At most one warning. `counts` has the rows that this member changed in a round, and all rows, by table."""
    sparse = {name: count for name, count in counts.items() if 0 < count[0] < CHANGED_SHARE_MIN * count[1]}
    if not sparse:
        return []
    shares = [f"{changed:,} of the {rows:,} rows of {name}" for name, (changed, rows) in sparse.items()]
    template = "a round changes only {shares}, so this member may be the only one that changes them. " + _REMEDY
    return [Message.finding("rows-changed-alone", template, shares=listed_tables(shares))]


def exclusive_rows_warning(counts: Mapping[str, tuple[int, int]]) -> list[str]:
    """At most one warning. `counts` has the rows that exactly one site changed, and those that any did, by table."""
    exposed = {name: count for name, count in counts.items() if count[0] > EXCLUSIVE_SHARE_MAX * count[1]}
    if not exposed:
        return []
    shares = [f"{alone:,} of the {changed:,} trained rows of {name}" for name, (alone, changed) in exposed.items()]
    template = "in round 1, {shares} were changed by a single site. " + _REMEDY
    return [Message.finding("rows-changed-alone", template, shares=listed_tables(shares))]
