"""Stratified splits of a table, for test sets and for partitioning a scenario's data among members.

Splits depend only on a hash of the seed, label and row number. This module imports pyarrow but not torch.
"""

import hashlib
from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from node.ml.ports import LearnerError
from node.tables import open_writer


def split(table: pa.Table, label: str, fraction: float = 1 / 4, seed: int = 0) -> tuple[pa.Table, pa.Table]:
    """Return (training rows, held-out rows), stratified by label and in their original order."""
    train_rows, test_rows = split_rows(_labels(table, label), fraction, seed)
    return table.take(pa.array(train_rows, pa.int64())), table.take(pa.array(test_rows, pa.int64()))


def split_rows(labels: Sequence[object], fraction: float = 1 / 4, seed: int = 0) -> tuple[list[int], list[int]]:
    """Return the indices of the training rows and the held-out rows, stratified by label."""
    is_test = np.zeros(len(labels), np.bool_)
    for rows in _strata(labels, seed):
        is_test[rows[: int(len(rows) * fraction + 0.5)]] = True
    return np.flatnonzero(~is_test).tolist(), np.flatnonzero(is_test).tolist()


def split_groups(groups: Sequence[Any], fraction: float = 1 / 4, seed: int = 0) -> np.ndarray[Any, np.dtype[np.bool_]]:
    """Return a mask of the rows in a `fraction` of the groups, given each row's group."""
    distinct = sorted(set(groups))
    held = {distinct[index] for index in split_rows([0] * len(distinct), fraction, seed)[1]}
    return np.array([group in held for group in groups], np.bool_)


def deal(table: pa.Table, label: str, parts: int, seed: int = 0) -> list[pa.Table]:
    """Partition a table into `parts` stratified tables of nearly equal size, keeping the row order."""
    partitions: list[list[int]] = [[] for _ in range(parts)]
    position = 0
    for rows in _strata(_labels(table, label), seed):
        for row in rows.tolist():
            partitions[position % parts].append(row)
            position += 1
    return [table.take(pa.array(sorted(partition), pa.int64())) for partition in partitions]


def write_table(table: pa.Table, path: Path) -> None:
    """Write a table from `read_table` in the format that the suffix of `path` indicates."""
    with open_writer(path, escape=False) as writer:
        for batch in table.combine_chunks().to_batches() or [pa.RecordBatch.from_pylist([], schema=table.schema)]:
            writer.write(batch)


def _labels(table: pa.Table, label: str) -> Sequence[object]:
    if label not in table.column_names:
        raise LearnerError(f"The table has no label column {label}.")
    labels: list[object] = table[label].to_pylist()
    return labels


def _strata(labels: Sequence[object], seed: int) -> Iterator[np.ndarray[Any, Any]]:
    """Group row indices by label, and shuffle each group by the seed. Arrays keep this small for millions of rows."""
    strata: defaultdict[str, array[int]] = defaultdict(lambda: array("q"))
    for row, value in enumerate(labels):
        strata[str(value)].append(row)
    for label, rows in sorted(strata.items()):
        digests = (hashlib.sha256(f"{seed} {label} {row}".encode()).digest() for row in rows)
        yield np.asarray(rows)[np.argsort(np.fromiter(digests, "S32", len(rows)))]
