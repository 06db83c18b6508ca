"""Describes a version for a scope: everything that its file holds, and the purposes of its rows."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from node.base.table_formats import STATISTICAL_KINDS
from node.core.permits import Journal
from node.edge.vault import Column, Version

LABELS: Final = "(labels and notes)"
"""What every SPSS, Stata or SAS file can have."""
_ARROW_TOKEN: Final = re.compile(r"(?:(?<=<)|(?<=, ))([^<>]*?): |[<>]")
_NUMPY_FIELD: Final = re.compile(r"\('(.*?)', ")


class Registered(NamedTuple):
    """What one of this member's data sets was registered for."""

    data: str
    purpose: str


def contents_of(kind: str, columns: tuple[Column, ...], extras: tuple[str, ...] | None) -> tuple[str, ...]:
    """The columns, their nested fields and the extras. A nested field is named like `address.street`."""
    names = [name for column in columns for name in (column.name, *_nested_fields(column))]
    if kind in STATISTICAL_KINDS:
        names.append(LABELS)
    return tuple(dict.fromkeys((*names, *(extras or ()))))


def version_contents(version: Version) -> tuple[str, ...]:
    """The `contents_of` a version in the vault."""
    return contents_of(version.kind, version.columns, version.extras)


def registered_purposes(journal: Journal, version: Version) -> list[Registered]:
    """Those of a version, and of each version whose rows it has, even a removed one."""
    if version.received is not None:
        return []
    sources = journal.lineage.upstream(version.data, version.copy_of or version.root)
    purposes = [Registered(version.data, version.purpose)]
    purposes += [Registered(source.data, source.purpose) for source in sources if source.grant is None]
    return [each for each in dict.fromkeys(purposes) if each.purpose]


def _nested_fields(column: Column) -> Iterator[str]:
    """The vault's record has the type as text, such as `list<item: struct<street: string>>`."""
    if column.type.startswith("[("):
        yield from (f"{column.name}.{field}" for field in _NUMPY_FIELD.findall(column.type))
        return
    parents: list[str] = []
    field = column.name
    for token in _ARROW_TOKEN.finditer(column.type):
        if token[0] == "<":
            parents.append(field)
        elif token[0] == ">":
            field = parents.pop() if parents else column.name
        elif parents and not column.type.endswith("list<", 0, token.start()):
            # Each writer has its own name for the items of a list.
            field = f"{parents[-1]}.{token[1]}"
            yield field
