"""Names the clipped tensors of an update whose range adapts. The names stay at this member."""

from collections.abc import Callable, Sequence

from node.base.ml.normalization import NormLayer
from node.base.ml.precision import precision_report, range_warnings
from node.base.ml.vectors import Float32s, Vector
from node.core.averaging.sum import Contribution
from node.core.averaging.sum.integers import Int32s
from node.ledger.contracts.training import TrainingRound


class ClippingWatch(Contribution):
    """Passes on the steps of `new - base`. It reads both vectors again only if some steps were clipped."""

    def __init__(
        self,
        steps: Contribution,
        base: Float32s,
        new: Vector,
        record: TrainingRound,
        *,
        tensors: Sequence[tuple[str, int]],
        pooled: Sequence[NormLayer],
        warn: Callable[[Sequence[str]], None],
    ) -> None:
        """`tensors` are the names and sizes. `warn` gets any warning after the last block."""
        self.length = steps.length
        self.toward_zero = steps.toward_zero
        self._steps = steps
        self._base, self._new = base, new
        self._record = record
        self._tensors, self._pooled = tensors, pooled
        self._warn = warn

    @property
    def peak_exponent(self) -> int:
        return self._steps.peak_exponent

    def values(self, start: int, stop: int) -> Int32s:
        return self._steps.values(start, stop)

    def finish(self) -> None:
        self._steps.finish()
        self.clipped = self._steps.clipped
        if self.clipped:
            limit = 2.0**self._record.exponent
            report = precision_report(self._base, self._new, self._tensors, limit, self._pooled)
            self._warn(range_warnings(report, limit, is_first_round=self._record.training_round == 1))
