"""Applies a round's sum to the model, so that every member computes the same new model, bit for bit.

Members close a round by comparing digests. Floating-point sums depend on the order of addition, and masks would not
cancel exactly in them, so members add integers. An update is quantized to 22-bit fixed point and clipped to ±2^e, where
the exponent e sets the round's *scale*. This module converts the unmasked sum back:

    new = base + float32(float64(sum) * 2^(e - 21) / weight)

That is FedAvg at full precision. Fewer bits, momentum or a server optimizer change the formula, but not the argument.
A secure job's exponent is fixed by its terms.

Two members get the same model because all of these hold:

- The ledger fixes every input: the base model's digest, the exponent, the contributors and their weights, the root of
  each range's sum, and the commitments to the seeds that unmask it.
- Each value is computed on its own, with operations that IEEE 754 rounds exactly. So neither the CPU, vectorization nor
  the order in which blocks arrive can change a bit.
- Local training need not be reproducible, because each update is computed once, by its owner, and then committed to.

If a member nevertheless gets another digest than the quorum, it continues from the quorum's model. Like a member that
was down, it downloads that file and verifies it against the ledger. If no digest can reach a quorum, as after one
mismatch in a secure job of three, the job fails.

The base is never modified. After an error or a crash, the caller discards the partly written output, and applies the
sums to the same base again.
"""

import math
from collections.abc import Callable
from fractions import Fraction

import numpy as np
from numpy.typing import NDArray

from node.base.ml import kernels
from node.base.ml.vectors import Float32s
from node.core.averaging.fedavg.buffers import NO_BUFFERS, Buffers
from node.core.averaging.fedavg.low_bits import add_low_limbs
from node.core.averaging.fedavg.moments import Moments, added_values
from node.core.averaging.fedavg.progress import Progress
from node.core.averaging.fedavg.robust_statistics import RobustStatistics
from node.core.averaging.sum.integers import VALUE_BITS, Int32s, RuleError
from node.core.averaging.sum.reduction import Sums

ServerStep = Callable[[slice, NDArray[np.float64]], NDArray[np.float64]]
"""Turns the average change of the block at this position into the model's step."""


class Application:
    """Writes the new model, base + float32(float64(sum) * 2^(exponent - 21) / weight), from blocks in any order.

    Methods raise `RuleError` if the sizes do not match or the result is not finite.
    """

    def __init__(
        self,
        base: Float32s,
        total: Sums,
        exponent: int,
        out: Float32s,
        *,
        buffers: Buffers = NO_BUFFERS,
        previous: Float32s | None = None,
        optimizer: ServerStep | None = None,
        weight: Fraction | None = None,
    ) -> None:
        """`weight` is the sum of the contributors' effective weights, by default `total.weight`.

        With the `previous` round's base, FedAvgM (Hsu et al., 2019) adds momentum * (base - previous) to all values
        except buffers. An `optimizer` replaces their change instead.
        """
        if not base.size == out.size == total.layout.length - buffers.added:
            raise RuleError(f"size mismatch: the sums do not cover the model's {base.size} values")
        self._base = base
        self._total = total
        self._out = out
        self._buffers = buffers
        self._previous = previous
        self._optimizer = optimizer
        self._weight = total.weight if weight is None else weight
        self._step = math.ldexp(1.0, exponent - VALUE_BITS + 1)
        self._appended = np.zeros(buffers.added, np.int32)
        self._deferred = _deferred_spans(buffers, base.size, total.layout.length)

    def apply_all(self) -> None:
        """Add all blocks of a complete sum, and finish."""
        for start, sums in self._total.blocks():
            self.add(start, sums)
        self.finish()

    def add(self, start: int, sums: Int32s) -> None:
        """Apply the block at this position, exactly once."""
        out = self._out[start : start + sums.size]
        # The values beyond the model's end belong to its buffers, and are kept for `finish`.
        appended = sums[out.size :]
        if appended.size:
            first = start + out.size - self._base.size
            self._appended[first : first + appended.size] = appended
        if out.size:
            self.compute(start, sums[: out.size], out)

    def is_final(self, start: int, stop: int) -> bool:
        """Whether these values are all the model's own, and `finish` doesn't change them."""
        return not any(low < stop and start < high for low, high in self._deferred)

    def compute(self, start: int, sums: Int32s, out: Float32s) -> None:
        """Write the new values of a block within the model to `out`."""
        at = slice(start, start + sums.size)
        base = self._base[at]
        # The step is a power of two, so one division rounds exactly like the formula.
        divisor = float(self._weight) / self._step
        if self._optimizer is None and self._previous is None:
            is_finite = kernels.apply_mean(base, sums, divisor, out)
        else:
            change = self._change(at, sums / divisor)
            np.add(base, change, out=out)
            is_finite = bool(np.isfinite(out).all())
        if not is_finite:
            raise RuleError("the new model has values that are not finite")

    def finish(self) -> None:
        """Complete the buffers, which depend on the last values of the sum."""
        base = self._base
        out = self._out
        pooled = self._buffers.pooled
        moments, rest = np.split(self._appended, [added_values(pooled)])
        progress, low_limbs = np.split(rest, [self._buffers.progress_values])
        add_low_limbs(out, self._buffers.fine, low_limbs, float(self._weight), self._step)
        if pooled and self._total.layout.aggregation.is_robust:
            RobustStatistics(pooled).pool(moments, self._total.weight, base, out)
        elif pooled:
            Moments(pooled).pool(moments, self._weight, out)
        if progress.size:
            Progress(pooled).advance(progress, self._weight, base, out)

    def _change(self, at: slice, mean: NDArray[np.float64]) -> Float32s:
        """Turn the mean change of a block into its step. Buffers are not trained, so they always move by the mean."""
        is_buffer = self._buffer_mask(at)
        if self._optimizer is not None:
            parameter_mean = np.where(is_buffer, 0.0, mean)
            optimizer_step = self._optimizer(at, parameter_mean)
            mean = np.where(is_buffer, mean, optimizer_step)
        change = mean.astype(np.float32)
        if self._previous is not None:
            momentum = np.float32(self._total.layout.aggregation.momentum_millionths / 1e6)
            last_step = self._base[at] - self._previous[at]
            last_step[is_buffer] = 0
            change += last_step * momentum
        return change

    def _buffer_mask(self, at: slice) -> NDArray[np.bool_]:
        is_buffer = np.zeros(at.stop - at.start, np.bool_)
        for span in self._buffers.spans:
            if span.start < at.stop and at.start < span.stop:
                first = max(span.start - at.start, 0)
                is_buffer[first : span.stop - at.start] = True
        return is_buffer


def _deferred_spans(buffers: Buffers, model_size: int, sum_length: int) -> list[tuple[int, int]]:
    """The (start, stop) of the values that `finish` changes, and of those appended to the model's own."""
    spans = [(span.start, span.stop) for span in buffers.fine]
    for layer in buffers.pooled:
        spans.append((layer.mean, layer.mean + layer.channels))
        spans.append((layer.variance, layer.variance + layer.channels))
    spans.append((model_size, sum_length))
    return spans
