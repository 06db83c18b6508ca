"""Spans of time in a recipe: durations such as "24h", calendar months, or differences of a counter."""

import re
from typing import Annotated, Any, Final, Literal

from pydantic import BeforeValidator

SpanKind = Literal["counter", "seconds", "months"]

COUNTER_RANGE: Final = (1e-9, 1e18)
_UNITS: Final[dict[SpanKind, dict[str, float]]] = {
    "seconds": {"d": 86_400, "h": 3_600, "min": 60, "s": 1, "ms": 0.001, "w": 604_800},
    "months": {"mo": 1, "y": 12},
}
"""In the order in which `span_of` tries them."""
_DURATION: Final = re.compile(r"([1-9][0-9]{0,8})([a-z]+)")


def _parse(span: object) -> tuple[SpanKind, float]:
    if isinstance(span, int | float) and not isinstance(span, bool) and COUNTER_RANGE[0] <= span <= COUNTER_RANGE[1]:
        return "counter", float(span)
    if isinstance(span, str) and (duration := _DURATION.fullmatch(span)):
        for kind, units in _UNITS.items():
            if duration[2] in units:
                return kind, round(int(duration[1]) * float(units[duration[2]]), 3)
    raise ValueError(
        f'{ascii(span)[:32]} is not a span of time; write a whole number and a unit, such as "24h" (ms, s, min, h, d, '
        "w, mo or y), or a positive number without quotes if the time column is a counter"
    )


def _validate(span: Any) -> Any:
    _parse(span)
    return span


Span = Annotated[str | int | float, BeforeValidator(_validate)]


def kind_of(span: Span) -> SpanKind:
    """Return what the span is measured in. Raises `ValueError`."""
    return _parse(span)[0]


def length_of(span: Span) -> float:
    """Return the span in seconds, months or the counter's units. Raises `ValueError`."""
    return _parse(span)[1]


def span_of(length: float, kind: SpanKind) -> Span:
    """Return the span of this length, such as "1d" for 86,400 seconds. Durations are rounded to milliseconds."""
    if kind == "counter":
        return int(length) if length == int(length) else float(f"{length:.12g}")
    thousandths = max(1, round(length * 1000))
    for unit, size in _UNITS[kind].items():
        count, rest = divmod(thousandths, round(size * 1000))
        if not rest:
            return f"{count}{unit}"
    raise ValueError(f"{length:g} is not a whole number of months")
