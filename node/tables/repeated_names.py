"""Tells columns with the same name apart by their positions, as in `Complete? (column 4)`."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from node.base.messages import Message
from node.tables.errors import TableError
from node.tables.matching import match_names
from node.tables.raw import Batch, RawTable, listed


def with_distinct_names(table: RawTable) -> RawTable:
    """Number all columns that share a name, so that the name itself never picks one of them."""
    counts = Counter(table.names)
    if len(counts) == len(table.names):
        return table
    names = tuple(f"{name} (column {at})" if counts[name] > 1 else name for at, name in enumerate(table.names, 1))
    pairs = list(zip(table.names, names, strict=True))
    repeated = {name: tuple(new for old, new in pairs if old == name) for name in counts if counts[name] > 1}

    def batches() -> Iterator[Batch]:
        for batch in table.batches():
            floats = frozenset(new for old, new in pairs if old in batch.with_floats)
            doubts = {**batch.doubts, **{new: batch.doubts[old] for old, new in pairs if old in batch.doubts}}
            yield replace(batch, cells=batch.cells.rename_columns(names), with_floats=floats, doubts=doubts)

    note = Message.finding(
        "names-repeated",
        "several columns are named {names}, so each gets its position, as in {example!r}",
        names=listed([repr(name) for name in repeated], "names"),
        example=next(iter(repeated.values()))[0],
    )
    return replace(table, names=names, batches=batches, notes=(*table.notes, note), select=None, repeated=repeated)


def header_text(name: str) -> str:
    """A column's name without the position that `with_distinct_names` adds."""
    return re.sub(r" \(column [0-9]+\)$", "", name)


def require_unambiguous(file: str, wanted: Sequence[str], repeated: Mapping[str, Sequence[str]]) -> None:
    """Raise `TableError` if several columns have one of the wanted names."""
    if names := list(match_names(wanted, list(repeated))):
        raise TableError(
            Message.error(
                "column-name-repeated",
                "{file} has duplicate column names ({names}), so it is unclear which one is meant. Rename them in the "
                "file; until then, they are read as {columns}",
                file=file,
                names=", ".join(map(repr, names)),
                columns=listed([repr(new) for name in names for new in repeated[name]]),
            )
        )
