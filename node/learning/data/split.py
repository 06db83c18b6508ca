"""The arithmetic of splits, on arrays, and the writing of their parts. `holdout.Splitter` applies it to a job's rows.

This module imports pyarrow but not torch.
"""

import hashlib
from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa

from node.learning.data.arrays import Floats, Indices, Mask
from node.tables import open_writer

TEST_SHARE: Final = 1 / 4
_SINKHORN_STEPS: Final = 1_000


def quarter(labels: Sequence[object], seed: int = 0) -> Mask:
    """Choose a quarter of each label's rows, by a hash of the seed, the label and the row's position."""
    is_chosen = np.zeros(len(labels), np.bool_)
    for rows in _strata(labels, seed):
        is_chosen[rows[: int(len(rows) * TEST_SHARE + 0.5)]] = True
    return is_chosen


def periods(times: Floats, count: int) -> Indices:
    """Number each row's period, from 0 for the latest. Periods have about equally many rows, and ties stay together.

    Rows without a time are in the earliest one.
    """
    descending = np.sort(times[~np.isnan(times)])[::-1]
    if not len(descending):
        return np.full(len(times), count - 1)
    sizes = -(-len(times) * np.arange(1, count) // count)
    starts = descending[np.minimum(sizes, len(descending)) - 1]
    return np.searchsorted(-starts, -times)


def deal(classes: np.ndarray[Any, Any], count: int, skew: float | None = None, seed: int = 0) -> Indices:
    """Each row's part. Parts have about the same size, and without `skew` the same mix of classes.

    With it, each part draws its mix from a Dirichlet distribution with this concentration (Hsu et al., 2019). The mixes
    are then scaled until every row has a part (Sinkhorn's algorithm).
    """
    generator, places = np.random.default_rng(seed), np.zeros(len(classes), np.int64)
    order = generator.permutation(len(classes))
    order = order[np.argsort(classes[order], kind="stable")]
    if skew is None:
        places[order] = np.arange(len(classes)) % count
        return places
    sizes = np.unique(classes, return_counts=True)[1]
    shares = generator.dirichlet(np.full(len(sizes), skew), count) + 1e-12
    for _ in range(_SINKHORN_STEPS):
        shares /= shares.sum(axis=1, keepdims=True)
        shares *= sizes / shares.sum(axis=0)
    # A random offset rounds each count up or down without bias, even in a class of one row.
    bounds = np.minimum(np.floor(shares.cumsum(axis=0) + generator.random(len(sizes))), sizes).astype(np.int64)
    bounds[-1] = sizes
    places[order] = np.repeat(np.tile(np.arange(count), len(sizes)), np.diff(bounds, axis=0, prepend=0).T.ravel())
    return places


def write_table(table: pa.Table, path: Path) -> None:
    """Write a table from `read_table` in the format that the suffix of `path` indicates."""
    with open_writer(path, escape=False) as writer:
        for batch in table.combine_chunks().to_batches() or [pa.RecordBatch.from_pylist([], schema=table.schema)]:
            writer.write(batch)


def _strata(labels: Sequence[object], seed: int) -> Iterator[np.ndarray[Any, Any]]:
    """Group row indices by label, and shuffle each group by the seed. Arrays keep this small for millions of rows."""
    strata: defaultdict[str, array[int]] = defaultdict(lambda: array("q"))
    for row, value in enumerate(labels):
        strata[str(value)].append(row)
    for label, rows in sorted(strata.items()):
        digests = (hashlib.sha256(f"{seed} {label} {row}".encode()).digest() for row in rows)
        yield np.asarray(rows)[np.argsort(np.fromiter(digests, "S32", len(rows)))]
