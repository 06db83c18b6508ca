"""Reports which tensors of an update do not fit the fixed-point scale of its round.

The report describes one member's update, so it must stay on that member's machine.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.base.limits import MAX_UPDATE_DEFAULT
from node.base.messages import Message, has_code, without_label
from node.base.ml import kernels
from node.base.ml.normalization import STATISTICS_SCALE, NormLayer, Span
from node.base.ml.vectors import Vector, window

STEP_BITS: Final = 21
"""The scale's step is 2^-21 times `max_update` rounded up to a power of two."""
UNDERFLOW_SHARE: Final = 0.5
"""Underflow is reported if more than this share of a tensor's changed values are below one step. A few always are."""
HEAVY_PEAK_RATIO: Final = 2
HEAVY_CLIPPED_SHARE: Final = 0.1
"""Below both, a few values merely take one more round to get where they would have been."""
CLIPPED_CODE: Final = "update-clipped"
POWER_OF_TWO_MAX: Final = 2**19
"""The largest one that `max_update` can be."""
TENSORS_NAMED_MAX: Final = 3
_BLOCK_VALUES: Final = 1 << 18


@dataclass(frozen=True, slots=True)
class TensorPrecision:
    """How one tensor's changes fit the scale."""

    name: str
    changed: int
    """The number of values that training changed."""
    clipped: int
    """The number of changes above `max_update`."""
    underflowed: int
    """The number of changes below one step, which rounding noise drowns."""
    peak: float
    """The largest change."""

    @property
    def underflows(self) -> bool:
        """Whether most changes are below one step."""
        return self.underflowed > UNDERFLOW_SHARE * self.changed


def precision_report(
    base: NDArray[np.float32],
    new: Vector,
    tensors: Iterable[tuple[str, int]],
    max_update: float,
    exempt: Sequence[NormLayer] = (),
    fine: Sequence[Span] = (),
) -> tuple[TensorPrecision, ...]:
    """The tensors of the update `new - base` that are clipped or underflow.

    `tensors` are the names and sizes in the order of the flat vectors. The statistics of the `exempt` layers are
    skipped, because they have their own encoding. The `fine` buffers have smaller steps.
    """
    skipped = {offset for layer in exempt for offset in (layer.mean, layer.variance)}
    report, start = [], 0
    for name, size in tensors:
        if start not in skipped:
            step = _step(max_update) / (STATISTICS_SCALE if Span(start, start + size) in fine else 1)
            report.append(_measure(name, base[start : start + size], window(new, start, size), max_update, step))
        start += size
    # A bias before a normalization layer has no gradient, and changes only by rounding errors while its weight learns.
    learning = {tensor.name for tensor in report if tensor.changed and not tensor.underflows}
    idle = {f"{name.removesuffix('weight')}bias" for name in learning if name.endswith("weight")}
    return tuple(tensor for tensor in report if tensor.clipped or (tensor.underflows and tensor.name not in idle))


def precision_notes(report: Sequence[TensorPrecision], max_update: float) -> tuple[str, ...]:
    """Describe a report in at most two warnings, one for clipping and one for underflow."""
    small = sorted((tensor for tensor in report if tensor.underflows), key=lambda tensor: -tensor.underflowed)
    notes = _clipping(report, f"max_update = {max_update:g}", is_adjustable=True)
    if small:
        counts = _listed([(tensor, tensor.underflowed) for tensor in small])
        remedy = "raise the learning rate"
        # The default resolves ordinary training, and a lower limit would clip the tensors that change most.
        if max_update > MAX_UPDATE_DEFAULT and not any(tensor.clipped for tensor in report):
            remedy += f", or bring max_update = {max_update:g} closer to its default of {MAX_UPDATE_DEFAULT:g}"
        note = Message.finding(
            "update-underflows",
            "Changes are below the finest resolution, {step:.2g}, in {tensors}. That is harmless for values that "
            "barely train, such as unused embedding rows. If the model does not learn, {remedy}.",
            step=_step(max_update),
            tensors=counts,
            remedy=remedy,
        )
        notes.append(note)
    return tuple(notes)


def with_clipping_stop(notes: Sequence[str], report: Sequence[TensorPrecision], max_update: float) -> tuple[str, ...]:
    """A dry run's notes, in which heavy clipping stops the check. In a running job, a round cannot wait."""
    is_heavy = any(
        tensor.peak > HEAVY_PEAK_RATIO * max_update or tensor.clipped > HEAVY_CLIPPED_SHARE * tensor.changed
        for tensor in report
    )
    if not is_heavy:
        return tuple(notes)
    clipping = [without_label(note) for note in notes if has_code(note, CLIPPED_CODE)]
    stops = [Message.finding("max-update-too-low", "{clipping}", clipping=text) for text in clipping]
    return (*stops, *(note for note in notes if not has_code(note, CLIPPED_CODE)))


def range_warnings(report: Sequence[TensorPrecision], limit: float, *, is_first_round: bool) -> list[str]:
    """Warn of clipping in a job that is neither secure nor private, where `max_update` widens only the first range."""
    return _clipping(report, f"the round's range of ±{limit:g}", is_adjustable=is_first_round)


def power_of_two_above(value: float) -> float:
    """The smallest power of two that is at least this positive value, as far as `max_update` allows."""
    return math.ldexp(1.0, math.ceil(math.log2(min(value, POWER_OF_TWO_MAX))))


def _clipping(report: Sequence[TensorPrecision], limit: str, *, is_adjustable: bool) -> list[str]:
    clipped = sorted((tensor for tensor in report if tensor.clipped), key=lambda tensor: -tensor.peak)
    if not clipped:
        return []
    peak = clipped[0].peak
    if not is_adjustable:
        remedy = Message.of("The range grows in the next round, so add rounds if this is one of the last.")
    elif peak > POWER_OF_TWO_MAX:
        remedy = Message.of("Lower the learning rate, or scale the data.")
    else:
        wider = power_of_two_above(2 * peak)
        remedy = Message.of(
            "Set max_update = {wider:g} in the job's [aggregation] table, or lower the learning rate.", wider=wider
        )
    warning = Message.finding(
        CLIPPED_CODE,
        "changes of up to {peak:.3g} are clipped to {limit} in {tensors}, so the model differs from plain FedAvg. "
        "{remedy}",
        peak=peak,
        limit=limit,
        tensors=_listed([(tensor, tensor.clipped) for tensor in clipped]),
        remedy=remedy,
    )
    return [warning]


def _measure(name: str, base: NDArray[np.float32], new: Vector, max_update: float, step: float) -> TensorPrecision:
    changed = clipped = underflowed = 0
    peak = 0.0
    for start in range(0, base.size, _BLOCK_VALUES):
        at = slice(start, start + _BLOCK_VALUES)
        changes = kernels.measure(base[at], new[at], step, max_update)
        changed += changes.changed
        underflowed += changes.small
        clipped += changes.large
        peak = max(peak, changes.peak)
    return TensorPrecision(name, changed, clipped, underflowed, peak)


def _step(max_update: float) -> float:
    return math.ldexp(1.0, math.ceil(math.log2(max_update)) - STEP_BITS)


def _listed(counts: Sequence[tuple[TensorPrecision, int]]) -> str:
    named = [f"{tensor.name} ({count:,} of {tensor.changed:,})" for tensor, count in counts[:TENSORS_NAMED_MAX]]
    more = len(counts) - len(named)
    return ", ".join(named) + (f" and {more} more" if more else "")
