"""Describes a version for a scope: everything that its file holds, and the purposes of its rows."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from node.base.table_formats import STATISTICAL_KINDS
from node.core.permits import Journal
from node.edge.vault import Column, Version
from node.edge.vault.records import Records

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


def registered_purposes(journal: Journal, records: Records | None, version: Version) -> list[Registered]:
    """Those of a version, and of each version whose rows it has: as its source, or as the original of a copy.

    Copies are found in `records`, all of which this reads.
    """
    if version.received is not None:
        return []
    history = [] if records is None else [each for each in records.history() if isinstance(each, Version)]
    purposes: list[Registered] = []
    versions = [version]
    for each in versions:
        sources = journal.lineage.upstream(each.data, each.copy_of or each.root)
        purposes.append(Registered(each.data, each.purpose))
        purposes += [Registered(source.data, source.purpose) for source in sources if source.grant is None]
        roots = {journal.lineage.original(root) for root in (each.root, *(source.root for source in sources))}
        stored = [one for one in history if journal.lineage.original(one.root) in roots]
        versions += [one for one in history if one not in versions and any(_is_copy(own, one) for own in stored)]
    return [each for each in dict.fromkeys(purposes) if each.purpose]


def _is_copy(version: Version, original: Version) -> bool:
    has_same_content = bool(version.fingerprint) and version.fingerprint == original.fingerprint
    return has_same_content and version.name != original.name and version.added_ms >= original.added_ms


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
