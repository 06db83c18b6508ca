"""Reads times and sizes as people write them: `30 min`, `16 GB`."""

import re

from node.base.errors import ExplainedError

_TIMES_MS = {"s": 1_000, "min": 60_000, "h": 3_600_000, "d": 24 * 3_600_000}
_SIZES_MB = {"MB": 1, "GB": 1_000, "TB": 1_000_000}
_SPELLINGS = {
    "s": "s sec second seconds",
    "min": "m min mins minute minutes",
    "h": "h hr hour hours",
    "d": "d day days",
    "MB": "mb",
    "GB": "g gb",
    "TB": "t tb",
}
_UNITS = {word: unit for unit, words in _SPELLINGS.items() for word in words.split()}
_AMOUNT = re.compile(r"([0-9]{1,9}(?:\.[0-9]+)?)\s*([A-Za-z]+)")


class AmountError(ExplainedError):
    """A time or size that cannot be read; the message says how to write it."""


def duration_ms(text: str) -> int:
    """Milliseconds of `90 s`, `30 min`, `2 h` or `1.5 d`. Raises `AmountError`."""
    return _read(text, _TIMES_MS, "a time", "30 min")


def size_mb(text: str) -> int:
    """Megabytes of `500 MB`, `16 GB` or `2 TB`. Raises `AmountError`."""
    return _read(text, _SIZES_MB, "a size", "16 GB")


def format_duration(time_ms: int) -> str:
    """A time in the largest unit that fits it."""
    unit = next((unit for unit in ("d", "h", "min") if time_ms >= _TIMES_MS[unit]), "s")
    return f"{time_ms / _TIMES_MS[unit]:.3g} {unit}"


def format_mb(size: int) -> str:
    """A size in the largest unit that fits it."""
    unit = next((unit for unit in ("TB", "GB") if size >= _SIZES_MB[unit]), "MB")
    return f"{size / _SIZES_MB[unit]:.4g} {unit}"


def _read(text: str, units: dict[str, int], what: str, example: str) -> int:
    found = _AMOUNT.fullmatch(text.strip())
    unit = None if found is None else _UNITS.get(found[2].lower())
    if found is None or unit not in units:
        raise AmountError(f"{text!r} is not {what}: write a number and one of {', '.join(units)}, as {example!r}")
    return round(float(found[1]) * units[unit])


def counted(count: int, noun: str) -> str:
    """`1 block`, `2 blocks`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
