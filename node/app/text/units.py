"""Parses and formats durations and sizes, such as `30 min` and `16 GB`."""

import re

from node.base.errors import ExplainedError
from node.base.messages import SENTENCE, Message

_TIMES_MS = {"s": 1_000, "min": 60_000, "h": 3_600_000, "d": 24 * 3_600_000}
_SIZES_MB = {"MB": 1, "GB": 1_000, "TB": 1_000_000}
_RATES_MBIT_S = {"Mbit/s": 1, "Gbit/s": 1_000, "MB/s": 8, "GB/s": 8_000}
_SPELLINGS = {
    "s": "s sec second seconds",
    "min": "m min mins minute minutes",
    "h": "h hr hour hours",
    "d": "d day days",
    "MB": "mb",
    "GB": "g gb",
    "TB": "t tb",
    "Mbit/s": "mbit/s mbit mbps",
    "Gbit/s": "gbit/s gbit gbps",
    "MB/s": "mb/s",
    "GB/s": "gb/s",
}
_UNITS = {word: unit for unit, spellings in _SPELLINGS.items() for word in spellings.split()}
_AMOUNT = re.compile(r"([0-9]{1,9}(?:\.[0-9]+)?)\s*([A-Za-z]+(?:/s)?)")


class AmountError(ExplainedError):
    """A duration or size cannot be parsed."""


def duration_ms(text: str) -> int:
    """Parse a duration such as `90 s`, `30 min`, `2 h` or `1.5 d` into milliseconds. Raises `AmountError`."""
    return _parse(text, _TIMES_MS, Message.of("a duration"), "30 min")


def size_mb(text: str) -> int:
    """Parse a size such as `500 MB`, `16 GB` or `2 TB` into megabytes. Raises `AmountError`."""
    return _parse(text, _SIZES_MB, Message.of("a size"), "16 GB")


def rate_mbit_s(text: str) -> int:
    """Parse a bandwidth such as `100 Mbit/s` or `10 MB/s` into megabits per second. Raises `AmountError`."""
    if text.strip().endswith(("b/s", "Bps")):
        raise AmountError(Message.of("{text!r} could mean bits or bytes: use Mbit/s or MB/s", text=text))
    return _parse(text, _RATES_MBIT_S, Message.of("a bandwidth"), "100 Mbit/s")


def format_duration(time_ms: int) -> str:
    """Format a duration in the largest unit that fits it."""
    unit = next((unit for unit in ("d", "h", "min") if time_ms >= _TIMES_MS[unit]), "s")
    return f"{time_ms / _TIMES_MS[unit]:.3g} {unit}"


def exact_duration(time_ms: int) -> str:
    """A duration that `duration_ms` reads back unchanged, for a form's field."""
    for unit in ("d", "h", "min"):
        if time_ms % _TIMES_MS[unit] == 0:
            return f"{time_ms // _TIMES_MS[unit]} {unit}"
    return f"{time_ms / 1_000} s"


def format_mb(size: int) -> str:
    """Format a size in the largest unit that fits it."""
    unit = next((unit for unit in ("TB", "GB") if size >= _SIZES_MB[unit]), "MB")
    return f"{size / _SIZES_MB[unit]:.4g} {unit}"


def format_amount(cpu: int, memory_mb: int, gpu: int, storage_mb: int, mbit_s: int) -> str:
    """Format the resources of an offer or a lease, without those that are zero."""
    parts = [
        cpu and counted(cpu, "core"),
        memory_mb and f"{format_mb(memory_mb)} memory",
        gpu and counted(gpu, "GPU"),
        storage_mb and f"{format_mb(storage_mb)} storage",
        mbit_s and f"{mbit_s} Mbit/s",
    ]
    return ", ".join(part for part in parts if part) or "nothing"


def _parse(text: str, units: dict[str, int], what: str, example: str) -> int:
    parsed = _AMOUNT.fullmatch(text.strip())
    unit = None if parsed is None else _UNITS.get(parsed[2].lower())
    if parsed is None or unit not in units:
        raise AmountError(
            Message.of(
                "{text!r} is not {what}: use a number and a unit ({units}), such as {example!r}",
                text=text,
                what=what,
                units=", ".join(units),
                example=example,
            )
        )
    return round(float(parsed[1]) * units[unit])


def counted(count: int, noun: str) -> str:
    """Format a count with its noun: `1 block`, `2 blocks`. The dashboard translates it as `{count} blocks`."""
    number = Message(f"{count:,}", kind="field", name="count")
    ending = "" if count == 1 else "s"
    return Message(number, f" {noun}{ending}", name=SENTENCE)
