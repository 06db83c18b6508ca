"""Chooses the naive rule that a drafted forecast corrects, and the smallest unit of its label."""

import math
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

import numpy as np
from pydantic import ValidationError

from node.app.authoring.drafts.errors import JobDraftError
from node.learning.data.arrays import Floats
from node.learning.data.history.rules import LAST, best_rules, candidate_rules
from node.learning.data.history.series import Series
from node.learning.data.history.steps import drawn_steps, leads_of
from node.learning.data.split import periods
from node.learning.data.timeline import Timeline
from node.learning.spec.fields import VALUE_MAX
from node.learning.spec.history import UNIT_MIN, History, Naive, Rule
from node.learning.spec.spans import Span, length_of, span_of
from node.learning.spec.split_rule import HOLDOUT_DIVISOR

UNIT_SHARE_MIN: Final = 1e-6
"""Differences below this share of the rule's usual error don't matter, however many digits the label has."""


def parse_rule(text: str) -> Rule:
    """Read the option `--naive`. Raises `JobDraftError`."""
    name, _, written = text.partition("=")
    span: Span | None = written or None
    with suppress(ValueError, OverflowError):
        span = span_of(length_of(float(written)), "counter")
    try:
        return Rule.model_validate({"rule": name, "span": span})
    except ValidationError as error:
        raise JobDraftError(
            f"--naive must be last, seasonal=SPAN or mean=SPAN, such as seasonal=7d; got {text!r}"
        ) from error


def check_unit(unit: float) -> None:
    """Raise `JobDraftError` for an invalid `--smallest-unit`."""
    if not UNIT_MIN <= unit <= VALUE_MAX:
        raise JobDraftError(f"--smallest-unit must be a positive number, such as 1 for a count; got {unit:g}")


def choose_naive(timeline: Timeline, labels: Floats, step: Span, horizon: Span, cycles: Iterable[Span]) -> Naive:
    """The rule with the least squared error on the training rows, over all steps."""
    labelled = np.flatnonzero(~np.isnan(labels))
    training = labelled[periods(timeline.times[labelled], HOLDOUT_DIVISOR) > 0]
    series = Series(timeline, step)
    steps = drawn_steps(series, timeline, 0, History(step=step).steps_to(horizon))
    rules = candidate_rules(step, cycles, is_number=True)
    scored = best_rules(series, rules, labels, leads_of(steps, step, horizon), training, is_number=True)
    best = min(scored, key=lambda one: one.loss, default=None)
    rule, error = (LAST, 0.0) if best is None else (best.rule, math.sqrt(best.loss))
    return Naive(rule=rule.rule, span=rule.span, smallest_unit=_smallest_unit(labels[training], error))


def _smallest_unit(labels: Floats, error: float) -> float:
    """The largest power of ten of which all labels are multiples."""
    largest = min(float(np.abs(labels).max(initial=0)), VALUE_MAX) or 1.0
    exponent = math.floor(math.log10(max(largest, UNIT_MIN)))
    while (unit := float(f"1e{exponent}")) > max(UNIT_MIN, 10 * UNIT_SHARE_MIN * error):
        if np.allclose(labels / unit, np.rint(labels / unit), rtol=1e-12, atol=1e-3):
            break
        exponent -= 1
    return unit
