"""Reduces one range of all updates to a sum, and applies the sums of all ranges to the model.

Both are integer or elementwise IEEE 754 arithmetic, so their results are the same on every machine.
"""

import math
from collections.abc import Iterator, Sequence

import numpy as np

from node.core.averaging.integers import (
    SUM_BITS,
    VALUE_BITS,
    Buffer,
    Float32s,
    Int32s,
    RuleError,
    allocate,
    pack8,
    unpack8,
    unpack24,
)
from node.core.averaging.layout import Block, Layout
from node.core.averaging.leaves import Result
from node.core.averaging.masking import Unmasker
from node.core.averaging.moments import Moments
from node.core.averaging.robust_statistics import RobustStatistics
from node.ledger.contracts.training.aggregation import Aggregation, Rule
from node.ledger.contracts.training.weights import WEIGHT_SUM_MAX


def trimmed_count(aggregation: Aggregation, contributors: int) -> int:
    """How many values the rule drops at each end. It always keeps one."""
    most = (contributors - 1) // 2
    return most if aggregation.rule is Rule.MEDIAN else min(aggregation.max_byzantine, most)


def reduce_range(
    layout: Layout, start: int, stop: int, inputs: Sequence[Sequence[Buffer]], weights: Sequence[int]
) -> Result:
    """Sum the leaves [start, stop). `inputs` has each contributor's leaves, in the chunks of `Layout.chunks`.

    FedAvg weights the values, and int32 cannot overflow: they have 22 bits, and the weights sum to less than 2^9.
    Masked values are weighted already, and their sum wraps. Robust rules sum the values that remain after trimming,
    without weights. Raises `RuleError` if the weights are out of bounds.
    """
    if len(inputs) != len(weights) or not inputs:
        raise RuleError(f"expected one weight per input and at least one input, got {len(weights)} for {len(inputs)}")
    if min(weights) < 1 or sum(weights) > WEIGHT_SUM_MAX:
        raise RuleError(f"weights must be at least 1 and sum to at most {WEIGHT_SUM_MAX}, got {list(weights)}")
    return Result.of(layout, start, stop, _chunk_sums(layout, start, stop, inputs, weights))


def _chunk_sums(
    layout: Layout, start: int, stop: int, inputs: Sequence[Sequence[Buffer]], weights: Sequence[int]
) -> Iterator[memoryview]:
    for (low, high), *parts in zip(layout.chunks(start, stop), *inputs, strict=True):
        chunk = allocate(layout.sum_bytes(low, high))
        for block in layout.blocks(low, high):
            read = slice(layout.update_bytes(low, block.start), layout.update_bytes(low, block.stop))
            total = _combine(layout.aggregation, (_update_values(layout, block, part[read]) for part in parts), weights)
            out = chunk[layout.sum_bytes(low, block.start) : layout.sum_bytes(low, block.stop)]
            if block.is_narrow:
                pack8(total, layout.leaf, SUM_BITS, out)
            else:
                np.frombuffer(out, "<i4")[:] = total
        yield chunk


def _update_values(layout: Layout, block: Block, packed: Buffer) -> Int32s:
    if layout.aggregation.secure:
        return np.frombuffer(packed, "<i4")
    return unpack8(packed, layout.leaf, VALUE_BITS) if block.is_narrow else unpack24(packed)


def _combine(aggregation: Aggregation, inputs: Iterator[Int32s], weights: Sequence[int]) -> Int32s:
    if aggregation.is_robust:
        return trimmed_sum(list(inputs), trimmed_count(aggregation, len(weights)))
    if aggregation.secure:
        total = next(inputs).copy()
        for values in inputs:
            total += values
        return total
    total = next(inputs)
    total *= weights[0]
    for values, weight in zip(inputs, weights[1:], strict=True):
        values *= weight
        total += values
    return total


def trimmed_sum(inputs: list[Int32s], trim: int) -> Int32s:
    """The sum of each coordinate without its `trim` highest and lowest values (Yin et al., 2018). Overwrites `inputs`.

    Each pass of a bubble sort finds the next extremes with vectorized comparisons, which is much faster than `np.sort`
    on a short axis.
    """
    spare = np.empty_like(inputs[0])
    for keep, carry in [(np.minimum, np.maximum), (np.maximum, np.minimum)] * trim:
        extreme = inputs.pop()
        for at, values in enumerate(inputs):
            inputs[at], spare = keep(values, extreme, out=spare), values
            carry(values, extreme, out=extreme)
    total = inputs[0]
    for values in inputs[1:]:
        total += values
    return total


def apply_sums(
    layout: Layout,
    base: Float32s,
    results: Sequence[Result],
    exponent: int,
    weights: Sequence[int],
    out: Float32s,
    *,
    has_previous: bool = False,
    unmasker: Unmasker | None = None,
) -> None:
    """Write the new model to `out`: base + float32(float64(sum) * 2^(exponent - 21) / divisor).

    `results` cover all leaves, in order. The divisor is the sum of the contributors' `weights`, or for a robust rule
    the number of values that it keeps. With `has_previous`, `out` initially holds the previous round's base, and
    FedAvgM (Hsu et al., 2019) adds momentum * (base - previous) to all values except buffers. Secure jobs need an
    `unmasker`. Raises `RuleError` if the sizes do not match or the result is not finite.
    """
    aggregation = layout.aggregation
    assert aggregation.secure == (unmasker is not None), "only secure jobs are masked, and they always are"
    bounds = [0, *(bound for result in results for bound in (result.start, result.stop)), layout.count]
    if bounds[::2] != bounds[1::2] or not base.size == out.size == layout.model_length:
        raise RuleError(f"size mismatch: the sums do not cover the model's {base.size} values")
    kept = len(weights) - 2 * trimmed_count(aggregation, len(weights))
    divisor = kept if aggregation.is_robust else sum(weights)
    step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
    if has_previous:
        for span in layout.buffers:
            out[span.start : span.stop] = base[span.start : span.stop]
    moments = []
    for start, sums in _sum_values(layout, results, unmasker):
        at = slice(start, start + sums.size)
        size = base[at].size
        if size < sums.size:
            moments.append(sums[size:].copy())
        # The step is a power of two, so one division rounds exactly like the formula.
        mean = sums[:size].astype(np.float64)
        mean /= divisor / step
        change = mean.astype(np.float32)
        if has_previous:
            change += (base[at] - out[at]) * np.float32(aggregation.momentum_millionths / 1e6)
        if not np.isfinite(np.add(base[at], change, out=out[at])).all():
            raise RuleError("the new model has values that are not finite")
    if layout.pooled and aggregation.is_robust:
        RobustStatistics(layout.pooled).pool(np.concatenate(moments), divisor, base, out)
    elif layout.pooled:
        Moments(layout.pooled).pool(np.concatenate(moments), divisor, out)


def _sum_values(layout: Layout, results: Sequence[Result], unmasker: Unmasker | None) -> Iterator[tuple[int, Int32s]]:
    """Each block's position in the update, and its sums without masks and padding."""
    for result in results:
        for (low, high), chunk in zip(layout.chunks(result.start, result.stop), result.chunks, strict=True):
            for block in layout.blocks(low, high):
                packed = chunk.values[layout.sum_bytes(low, block.start) : layout.sum_bytes(low, block.stop)]
                sums = unpack8(packed, layout.leaf, SUM_BITS) if block.is_narrow else np.frombuffer(packed, "<i4")
                if unmasker is not None:
                    sums = unmasker.unmask(sums, block.start * layout.leaf)
                start = block.start * layout.width
                yield start, sums.reshape(-1, layout.leaf)[:, : layout.width].reshape(-1)[: layout.length - start]
