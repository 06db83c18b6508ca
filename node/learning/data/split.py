"""Cuts a scenario's rows into parts: held-out rows for the figures, and more members than there are files.

For scripts: imports pyarrow but not torch. Which row goes where follows from a seed by hashing, nothing else.
"""

import hashlib
from collections.abc import Sequence
from pathlib import Path

import pyarrow as pa

from node.base.ports import LearnerError
from node.tables import open_writer


def split(table: pa.Table, label: str, fraction: float = 1 / 4, seed: int = 0) -> tuple[pa.Table, pa.Table]:
    """(training rows, held-out rows), each in the table's order; the fraction is held within every label's rows."""
    kept, held = split_rows(_labels(table, label), fraction, seed)
    return table.take(pa.array(kept, pa.int64())), table.take(pa.array(held, pa.int64()))


def split_rows(labels: Sequence[object], fraction: float = 1 / 4, seed: int = 0) -> tuple[list[int], list[int]]:
    """The numbers of the training rows and of the held-out rows, counted from 0, by each row's label."""
    held: set[int] = set()
    for rows in _strata(labels, seed):
        held.update(rows[: int(len(rows) * fraction + 0.5)])
    return [row for row in range(len(labels)) if row not in held], sorted(held)


def deal(table: pa.Table, label: str, parts: int, seed: int = 0) -> list[pa.Table]:
    """`parts` tables of nearly equal size and share of each label, in the table's order."""
    hands: list[list[int]] = [[] for _ in range(parts)]
    place = 0
    for rows in _strata(_labels(table, label), seed):
        for row in rows:
            hands[place % parts].append(row)
            place += 1
    return [table.take(pa.array(sorted(hand), pa.int64())) for hand in hands]


def write_table(table: pa.Table, path: Path) -> None:
    """Write what `table.read_table` read, in the form that the suffix of `path` says."""
    with open_writer(path, escape=False) as writer:
        for batch in table.combine_chunks().to_batches() or [pa.RecordBatch.from_pylist([], schema=table.schema)]:
            writer.write(batch)


def _labels(table: pa.Table, label: str) -> Sequence[object]:
    if label not in table.column_names:
        raise LearnerError(f"The rows lack the label column {label}.")
    labels: list[object] = table[label].to_pylist()
    return labels


def _strata(labels: Sequence[object], seed: int) -> Sequence[list[int]]:
    """The row numbers of each label value, each stratum in the seed's order."""
    strata: dict[str, list[int]] = {}
    for row, value in enumerate(labels):
        strata.setdefault(str(value), []).append(row)
    return [
        sorted(rows, key=lambda row: hashlib.sha256(f"{seed} {value} {row}".encode()).digest())
        for value, rows in sorted(strata.items())
    ]
