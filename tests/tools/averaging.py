"""Runs the arithmetic of a round without a network, and converts between leaves and plain vectors."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from node.base.ml.vectors import Float32s
from node.core.averaging.fedavg import Application, Buffers, Quantizer
from node.core.averaging.fedavg.buffers import NO_BUFFERS
from node.core.averaging.sum import CommittedUpdate, Layout, Packer, Result, Total, reduce_range
from node.core.averaging.sum.integers import VALUE_BITS, Int32s, allocate, pack24, unpack24, unpack_narrow
from node.ledger.contracts.training import LeafHash

SEED = bytes(range(32))


def encode_update(layout, base, new, exponent, seed, *, masker=None, **options):
    """Quantize a model's change and commit to it. `options` are those of `Quantizer`."""
    return Packer(layout, Quantizer(layout, base, new, exponent, **options), seed, masker).finish()


def packed24(values: Int32s) -> bytes:
    """Three bytes for each value."""
    out = allocate(3 * values.size)
    pack24(values, out)
    return bytes(out)


def update_of(values: Int32s, layout: Layout | None = None, seed: bytes = SEED) -> CommittedUpdate:
    """An update with these full-width leaves."""
    return CommittedUpdate(layout or Layout(values.size), packed24(values), seed)


def values_of(update: CommittedUpdate) -> Int32s:
    """All slots of an unmasked update."""
    layout, parts = update.layout, []
    for block in layout.blocks(0, layout.count):
        packed = update.leaves(block.start, block.stop)
        bits = layout.aggregation.bits
        parts.append(unpack_narrow(packed, layout.leaf, VALUE_BITS, bits) if block.is_narrow else unpack24(packed))
    return np.concatenate(parts)


def result_of(values: Int32s, leaf: int = 256, start: int = 0, leaf_hash: LeafHash = LeafHash.SHA256) -> Result:
    """The sum of a range that begins at leaf `start` and has these full-width leaves."""
    stop = start + values.size // leaf
    layout, rows = Layout(stop * leaf, leaf, leaf, leaf_hash=leaf_hash), values.astype("<i4").reshape(-1, leaf)
    sums = [memoryview(rows[low - start : high - start].tobytes()) for low, high in layout.chunks(start, stop)]
    return Result.of(layout, start, stop, sums)


def sums_in(result: Result) -> Int32s:
    """All slots of a sum with full-width leaves."""
    return np.concatenate([np.frombuffer(chunk.values, "<i4") for chunk in result.chunks])


def reduced(updates: Sequence[CommittedUpdate], weights: Sequence[int], start: int = 0, stop: int = 0) -> Result:
    """The sum of the leaves [start, stop); by default of all."""
    layout = updates[0].layout
    stop = stop or layout.count
    inputs = [[update.leaves(*bounds) for bounds in layout.chunks(start, stop)] for update in updates]
    return reduce_range(layout, start, stop, inputs, weights)


def applied(
    layout: Layout, base: Float32s, result: Result, exponent: int, weights: Sequence[int], **options: Any
) -> Float32s:
    """The new model, given the sum of all leaves."""
    new = np.empty_like(base)
    Application(base, Total(layout, [result], weights), exponent, new, **options).apply_all()
    return new


def averaged(
    layout: Layout,
    base: Float32s,
    models: Sequence[Float32s],
    exponent: int,
    weights: Sequence[int],
    buffers: Buffers = NO_BUFFERS,
) -> Float32s:
    """The result of an unmasked round in which the contributors trained `base` into `models`."""
    updates = [encode_update(layout, base, new, exponent, SEED, pooled=buffers.pooled).update for new in models]
    return applied(layout, base, reduced(updates, weights), exponent, weights, buffers=buffers)
