"""Detects numbers that probably stand for a missing value, such as an age of 999.

A value is suspected if it is a conventional code and the rest of its column does not explain it. Being an outlier is
not enough: top-coded values and the zeros of amounts are outliers too. docs/internals/tables.md has a summary.
"""

import math
import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import numpy as np

from node.base.messages import Message
from node.tables.matching import name_words

Floats = np.ndarray[Any, np.dtype[np.float64]]
Counts = np.ndarray[Any, np.dtype[np.int64]]

EVIDENCE_MIN: Final = 7.0
"""The log-likelihood ratio that a suspicion needs: about 1,000 to 1."""
SPIKE_ROWS_MIN: Final = 10
NEIGHBORS: Final = 5
"""The number of distinct values from which a tail's spacing and frequency are estimated."""
QUANTITY_VALUES_MIN: Final = 10
"""A column with fewer distinct values may be a rating scale."""

_NINES: Final = tuple(float("9" * digits) for digits in range(2, 16))
_FRACTIONAL_CODES: Final = (
    *(float(f"{nines:.0f}.{decimals}") for nines in _NINES[:8] for decimals in (7, 8, 9, 97, 98, 99, 999)),
    999.25,
)
_INTEGER_LIMITS: Final = (32767.0, 32768.0, 65535.0, 2147483647.0, 2147483648.0, 4294967295.0)
_LONG_CODES: Final = np.array(
    [
        *(nines - less for nines in _NINES for less in range(5)),
        *(nines / 9 * digit for nines in _NINES for digit in (6, 7, 8)),
        *_FRACTIONAL_CODES,
        *_INTEGER_LIMITS,
    ]
)
"""The magnitudes of codes with at least two digits, such as 97, 888 and 999.9."""
_ALL_CODES: Final = np.unique(np.concatenate([_LONG_CODES, -_LONG_CODES, range(-9, 1), (7, 8, 9)]).astype(np.float32))
"""No rule suspects another value. These are rounded, because a file may store them as float32."""
_SIXES: Final = tuple(nines / 9 * 6 for nines in _NINES)
"""These codes are rare, so they are suspected only far beyond the other values. A tax rate of 666 is real."""
_NEVER_ZERO: Final = re.compile(
    "(rest(ing)?|serum|plasma|blood|total|fasting|mean|max|body|baseline|systolic|diastolic)*"
    "(chol(esterol|esterin)?|totchol|[hl]dl|triglycerides?|glucose|creatinine|albumin|ha?emoglobin|hba[c]|bmi|massindex"
    "|t?(rest)?[sd]?bps?|sysbp|diabp|systolic|diastolic|(?<=blood)pressure|heartrate|pulse|skinthickness|waist"
    "|(?<=body)(weight|height)|weight(kg|lbs?)|heightcm|birthweight)"
    "(sys|dia|conc|level|mg|dl|mmol|l|mmhg|bpm|kg|cm|m|g)*"
)
"""The names of measurements that are never 0 in a living person, without separators or digits."""
_MAY_BE_ZERO: Final = frozenset({"dose", "intake", "infusion", "change", "diff", "delta", "days", "count", "cost"})
_AMOUNT: Final = re.compile(
    "(wage|salar(y|ie)|earning|income|pay(ment)?|rent|pension|bonu|fee|charge|price|amount|gain|loss|balance|debt|loan"
    "|mortgage|tax|hour|minute|week|month|year|duration|time|score|point)(e?s)?"
)
"""The words for quantities that are often either 0 or large."""


@dataclass(frozen=True, slots=True)
class SuspectedCode:
    """A value that probably means "missing" in a column."""

    column: str
    value: int | float
    rows: int
    label: str = ""
    """The code's value label, if the cells have it in place of the code."""


@dataclass(frozen=True, slots=True)
class _Histogram:
    """Distinct values in ascending order, and the number of rows with each."""

    values: Floats
    rows: Counts

    def __len__(self) -> int:
        return len(self.values)

    def __getitem__(self, selection: Any) -> _Histogram:
        return _Histogram(self.values[selection], self.rows[selection])

    def __neg__(self) -> _Histogram:
        return _Histogram(-self.values[::-1], self.rows[::-1])

    @property
    def total(self) -> int:
        return int(self.rows.sum())

    def quantile(self, fraction: float) -> float:
        return float(self.values[np.searchsorted(np.cumsum(self.rows), fraction * self.total)])

    def without(self, values: Sequence[float]) -> _Histogram:
        return self[~np.isin(self.values, values)] if values else self


def find_missing_codes(
    column: str, values: Floats, *, real: Collection[float] = (), labelled: Collection[float] = ()
) -> tuple[SuspectedCode, ...]:
    """Return the column's suspected codes in ascending order, except those confirmed as `real`.

    `values` are untransformed, with NaN for what is missing or already declared. `labelled` are the codes whose
    value labels say that they are missing, such as 8 = "Don't know".
    """
    distinct, counts = np.unique(values[np.isfinite(values)], return_counts=True)
    return find_codes_in_counts(column, distinct, counts, real=real, labelled=labelled)


def find_codes_in_counts(
    column: str, distinct: Floats, counts: Counts, *, real: Collection[float] = (), labelled: Collection[float] = ()
) -> tuple[SuspectedCode, ...]:
    """Like `find_missing_codes`, given the distinct values in ascending order and the number of rows with each."""
    if not labelled and not may_have_codes(distinct):
        return ()
    histogram = _Histogram(_without_float32_error(distinct), counts)
    codes = list(labelled)
    # One code may hide another, such as -999 in a column that ends with 99.
    while found := _next_codes(column, histogram.without(codes)):
        codes += found
    suspected = histogram[np.isin(histogram.values, codes) & ~np.isin(histogram.values, list(real))]
    return tuple(
        SuspectedCode(column, int(value) if value.is_integer() else value, rows)
        for value, rows in zip(suspected.values.tolist(), suspected.rows.tolist(), strict=True)
    )


def may_have_codes(values: Floats) -> bool:
    """False if none of these values could be suspected in any column. This is much faster than the rules."""
    rounded = values.clip(2 * _ALL_CODES[0], 2 * _ALL_CODES[-1]).astype(np.float32)
    return bool((_ALL_CODES.take(_ALL_CODES.searchsorted(rounded), mode="clip") == rounded).any())


def find_codes_among_words(
    column: str, counts: Mapping[str, int], *, real: Collection[float] = ()
) -> tuple[SuspectedCode, ...]:
    """Return the codes in a column of words, such as yes, no and -9, given the number of rows with each text."""
    numbers = [text for text in counts if re.search("[0-9]", text)]
    are_codes = all(re.fullmatch("-?[1-9][0-9]*", text) and is_customary_code(float(text)) for text in numbers)
    if not are_codes or len(counts) - len(numbers) < 2:
        return ()
    return tuple(
        SuspectedCode(column, code, counts[str(code)]) for code in sorted(map(int, numbers)) if code not in real
    )


def is_customary_code(value: float) -> bool:
    """Whether surveys and registries use this number for missing values, whatever it means in a given column."""
    return value in (7, 8, 9) or value in range(-9, 0) or abs(value) in _LONG_CODES


def describe_codes(codes: Sequence[SuspectedCode], *, prefix: str = "", invalid: Sequence[SuspectedCode] = ()) -> str:
    """Name each column, value and row count, and the options that declare or confirm them after `prefix`.

    `invalid` are further codes that cannot be confirmed, such as a 7 in a boolean column.
    """
    every = [*invalid, *codes]
    by_column: dict[str, list[str]] = {}
    for code in every:
        by_column.setdefault(code.column, []).append(_occurrences(code))
    findings = Message("; ").join(
        Message.note(
            "column-has-codes", "column {column} has {values}", column=column, values=Message(", ").join(values)
        )
        for column, values in by_column.items()
    )
    missing = _remedies("missing", every, prefix)
    otherwise = ""
    if codes:
        otherwise = Message.note("or-real-value", ". If not, pass {real}", real=_remedies("real", codes, prefix))
    fields = {"findings": findings, "missing": missing, "otherwise": otherwise}
    if len(every) == 1:
        return Message.note(
            "suspected-code",
            "{findings}, which looks like a missing-value code. If it is, pass {missing}{otherwise}",
            **fields,
        )
    return Message.note(
        "suspected-codes",
        "{findings}, which look like missing-value codes. If they are, pass {missing}{otherwise}",
        **fields,
    )


def _occurrences(code: SuspectedCode) -> str:
    if code.rows == 1:
        return Message.note("code-in-one-row", "{value} in 1 row", value=code.value)
    return Message.note("code-in-rows", "{value} in {rows:,} rows", value=code.value, rows=code.rows)


def _remedies(argument: str, codes: Sequence[SuspectedCode], prefix: str) -> Message:
    return Message(" ").join(Message.remedy(argument, f"{prefix}{code.column}={code.value}") for code in codes)


def _without_float32_error(distinct: Floats) -> Floats:
    """float32 stores 999.9 as 999.9000244."""
    distinct = distinct.astype(np.float64)
    codes = np.concatenate([_FRACTIONAL_CODES, np.negative(_FRACTIONAL_CODES)])
    for code in codes[np.isin(codes.astype(np.float32), distinct)].tolist():
        index = np.searchsorted(distinct, stored := float(np.float32(code)))
        nearby = distinct[max(0, index - 1) : index + 2]
        if stored in nearby and code not in nearby and not stored.is_integer():
            distinct[index] = code
    return distinct


def _next_codes(name: str, column: _Histogram) -> list[float]:
    """The codes that the first applicable rule finds."""
    if not len(column):
        return []
    return (
        _only_codes(column)
        or _high_codes(column)
        or [-code for code in _high_codes(-column)]
        or _negative_codes(column)
        or _low_codes(column)
        or _scale_codes(column)
        or _spikes(column)
        or _zero_code(name, column)
    )


def _is_long_code(values: Floats) -> Any:
    return np.isin(values, _LONG_CODES)


def _only_codes(column: _Histogram) -> list[float]:
    """A column that a site never recorded has nothing but codes."""
    if len(column) > NEIGHBORS or not np.isin(column.values, (-9, -99, *_NINES[1:], *np.negative(_NINES))).all():
        return []
    return list(column.values)


def _high_codes(column: _Histogram) -> list[float]:
    """Long codes above all other values."""
    is_code = _is_long_code(column.values[-32:])
    first = len(column) - int(np.argmin(np.append(is_code[::-1], False)))
    for cut in range(max(1, first), len(column)):
        if _is_detached(column[:cut], column[cut:]) or _is_spiked_run(column[:cut], column[cut:]):
            return list(column.values[cut:])
    return []


def _low_codes(column: _Histogram) -> list[float]:
    """Nines far below all other values, such as a year of 99."""
    code, rest = column.values[0], column[1:]
    if code not in _NINES or len(rest) < QUANTITY_VALUES_MIN or _has_prices(rest):
        return []
    if code == 99:
        return [code] if rest.values[0] >= 10 * code and column.rows[0] > 1 else []
    gap, span = rest.values[0] - code, rest.values[-1] - rest.values[0]
    return [code] if gap >= 2 * code or gap >= 3 * span else []


def _run(codes: _Histogram) -> _Histogram:
    """The first code and those that follow it without a gap, such as 998 and 999."""
    return codes[: 1 + int(np.argmax(np.append(np.diff(codes.values) > 1, True)))]


def _is_detached(rest: _Histogram, codes: _Histogram) -> bool:
    """Whether the gap below the first code is too wide for it to be the tail of the rest, or a cap on it."""
    code, edge, run = codes.values[0], rest.values[-1], _run(codes)
    gap, span = code - edge, max(edge - rest.values[0], abs(edge), 1)
    is_short, has_nines = code < 100, bool(np.isin(np.floor(run.values), _NINES).any())
    if is_short and edge > 0 and codes[codes.values < 100].total > rest.total and gap < span:
        # Most oxygen saturations are 96 to 99.
        return False
    if _has_prices(rest) or _is_sparse_amount(rest):
        return bool(code > 10 * span)
    if gap >= span * (1 if has_nines and not is_short else 3):
        return rest.total >= NEIGHBORS and (has_nines or run.total > 1 or gap >= 10 * span or len(codes) > 1)
    if code in _SIXES:
        return False
    return len(rest) >= NEIGHBORS and _gap_evidence(rest, run, span) >= EVIDENCE_MIN * (1 if has_nines else 2)


def _gap_evidence(rest: _Histogram, run: _Histogram, span: float) -> float:
    """The log-likelihood ratio against a tail, which would have spread the run's rows over all values in the gap."""
    gap, spacings = run.values[0] - rest.values[-1], np.diff(rest.values[-NEIGHBORS - 1 :])
    resolution = float(np.median(np.diff(rest.values[-100:])))
    if (tail := rest[-4 * NEIGHBORS :])[tail.values % 5 == 0].total >= 0.6 * tail.total:
        # People round their answers, such as weekly hours, so most values in the gap were never likely.
        resolution = max(resolution, 5)
    # After a narrow gap, a rare 95 may be a real age, however common 99 is.
    rows = run.total if gap >= 2 * len(run) * resolution else run.rows[0]
    # If the code were a cap on a Pareto tail with index 1, the gap would hold this many rows.
    expected_rows = rows * gap / span
    is_gap = gap >= 3 * spacings.max() or (expected_rows >= 5 and gap >= 2 * np.median(spacings))
    return float((rows - 1) * math.log(gap / resolution)) if is_gap and gap >= 3 * resolution else 0.0


def _has_prices(column: _Histogram) -> bool:
    """Whether many values end in 9, like 19.99 and 499."""
    tail = column.values[column.values > 10][-100:]
    return len(tail) >= 2 and bool(np.mean((np.round(tail * 100) % 100 == 99) | (tail % 10 == 9)) >= 0.6)


def _is_sparse_amount(column: _Histogram) -> bool:
    """Whether most rows are 0 and others are large, like capital gains, whose few large values are often top-coded."""
    return bool(column.values[-1] >= 1000 and 2 * column[column.values == 0].total > column.total)


def _is_spiked_run(rest: _Histogram, codes: _Histogram) -> bool:
    """Whether several codes in a row are far more frequent than the tail that they adjoin. A cap is only one value."""
    run = _run(codes)
    if len(run) < 2 or len(rest) < QUANTITY_VALUES_MIN or 2 * run.total > rest.total or run.values[-1] not in _NINES:
        return False
    return int(run.rows.min()) >= max(SPIKE_ROWS_MIN, 5 * int(rest.rows[-NEIGHBORS:].max()))


def _scale_codes(column: _Histogram) -> list[float]:
    """7, 8 and 9 beyond a scale such as 0 to 1 or 1 to 5."""
    if len(column) > 9 or not np.isin(column.values, range(-3, 10)).all():
        return []
    for first in (7, 8, 9):
        rest, codes = column[column.values < first], column[column.values >= first]
        if first not in codes.values or len(rest) < 2 or rest.values[0] > 1 or codes.total > rest.total:
            continue
        gap, steps = first - rest.values[-1], np.diff(rest.values)
        is_whole = (steps == 1).all() or (len(rest) >= 4 and steps[-1] == 1 and 9 in codes.values)
        if 9 in codes.values:
            is_code = (len(rest) == 2 and rest.rows.min() >= NEIGHBORS) or _ends_before(rest, codes)
        else:
            # Without a 9, the tail of a count is likelier, unless the scale's last value is common.
            is_sharp = rest.rows[-1] >= min(20, rest.total / 10)
            is_code = gap >= 3 and codes.total > 1 and is_sharp and _ends_before(rest, codes)
        if is_whole and is_code:
            return list(codes.values)
    return []


def _ends_before(rest: _Histogram, codes: _Histogram) -> bool:
    """Whether the integers between the rest and the codes would have rows if the codes were the tail of a count."""
    run = _run(codes)
    skipped = min(int(run.values[0] - rest.values[-1]) - 1, 100)
    if skipped < 1:
        return False
    decay = min(1.0, rest.rows[-1] / rest.rows[-2:][0])
    expected_rows = rest.rows[-1] * sum(decay**step for step in range(1, skipped + 1))
    # Real tails are heavier and lumpier than geometric ones, so the expected rows count half.
    return bool(expected_rows / 2 + run.total * math.log(1 + skipped / len(run)) >= EVIDENCE_MIN)


def _negative_codes(column: _Histogram) -> list[float]:
    """Negative codes in a column that is otherwise not negative, and -7, -8 and -9 below a signed one."""
    count = int(np.searchsorted(column.values, 0))
    codes, rest = column[:count], column[count:]
    if not count or rest.total < NEIGHBORS:
        return []
    is_long = _is_long_code(-codes.values)
    if (is_long | np.isin(codes.values, range(-9, 0))).all():
        if is_long.any() and (codes[is_long].total > 1 or -codes.values[0] in _NINES):
            return list(codes.values[is_long])
        if not is_long.any() and _is_unsigned(rest, codes):
            return list(codes.values)
    for last in (-7, -8, -9):
        codes, rest = column[column.values <= last], column[column.values > last]
        is_set = last in codes.values and codes.values[0] == -9 and np.isin(codes.values, (-7, -8, -9)).all()
        if is_set and rest.values[0] >= -5 and rest.values[-1] < 100 and _ends_before(-rest, -codes):
            return list(codes.values)
    return []


def _is_unsigned(rest: _Histogram, codes: _Histogram) -> bool:
    """Whether the negative single digits do not continue the distribution of the rest, which is not negative."""
    positive = rest[rest.values > 0]
    if not len(positive) or np.array_equal(positive.values, (-codes).values):
        # A signed scale, or a flag that is -1 for true.
        return False
    is_quantity, is_repeated = len(positive) >= QUANTITY_VALUES_MIN, codes.total >= 3
    if (is_quantity or is_repeated) and positive.quantile(0.05 if is_repeated else 0) >= 10 * -codes.values[-1]:
        return True
    if is_quantity and _starts_at_zero(rest, codes):
        return True
    # Real negative values would be integers as rarely as the positive ones are.
    whole = positive[positive.values % 1 == 0].total / positive.total
    if is_quantity and is_repeated and whole <= 0.5 and whole**codes.total <= 0.2**3:
        return True
    if not np.isin(codes.values, (-1, -7, -8, -9)).any():
        return False
    if codes.values[0] == -1 and len(positive) >= 4:
        # A signed quantity with this many rows at -1 would have some at -2.
        is_spike = is_quantity and is_repeated and codes.total >= 3 * positive.rows[:NEIGHBORS].max()
        if is_spike or codes.total >= SPIKE_ROWS_MIN:
            return True
    is_regular = len(rest) > 1 and np.diff(rest.values[:NEIGHBORS]).min() < rest.values[0] - codes.values[-1]
    return bool(is_regular or codes.values[0] == -9) and _ends_before(-rest, -codes)


def _starts_at_zero(rest: _Histogram, codes: _Histogram) -> bool:
    """Whether a wide quantity is common at 0 and then breaks off, like cigarettes per day. A signed one tapers."""
    zeros, positive = rest.rows[0], rest[1:]
    is_wide = positive.quantile(0.75) >= 3 * -codes.values[0]
    if rest.values[0] != 0 or len(codes) > 2 or codes.values[-1] < -3 or not is_wide:
        return False
    return bool(zeros >= max(SPIKE_ROWS_MIN, 2 * codes.total, 0.75 * positive.rows[:NEIGHBORS].max()))


def _spikes(column: _Histogram) -> list[float]:
    """Codes of three or more digits inside the range, which are far more frequent than the values around them."""
    spikes = []
    frequent = np.flatnonzero(column.rows[1:-1] >= SPIKE_ROWS_MIN) + 1
    magnitudes = np.abs(column.values[frequent])
    for index in frequent[_is_long_code(magnitudes) & (magnitudes >= 100) & ~np.isin(magnitudes, _SIXES)]:
        around = column[max(0, index - 2 * NEIGHBORS) : index + 2 * NEIGHBORS + 1]
        others = around[~_is_long_code(np.abs(around.values))]
        is_inside = len(others) >= QUANTITY_VALUES_MIN and others.values[0] < column.values[index] < others.values[-1]
        is_spike = is_inside and column.rows[index] >= 10 * others.rows.max() and not _has_prices(others)
        # A few typing errors may lie beyond a code.
        is_almost_last = column.values[index] in _NINES and 10 * column[index + 1 :].total <= column.rows[index]
        if is_spike or (is_almost_last and _is_detached(column[:index], column[index : index + 1])):
            spikes.append(column.values[index])
    return spikes


def _zero_code(name: str, column: _Histogram) -> list[float]:
    """0 in a measurement that is far from 0. The name tells it from the true 0 of a dose or a wage."""
    words, rest = name_words(name), column[1:]
    if column.values[0] != 0 or _MAY_BE_ZERO & set(words):
        return []
    is_measurement = bool(_NEVER_ZERO.fullmatch("".join(words)))
    if not len(rest):
        # Without values to go by, the whole name must match: `high_chol` is a flag.
        return [0.0] if is_measurement and column.total >= SPIKE_ROWS_MIN else []
    if not (is_measurement or words in (["weight"], ["height"]) or any(map(_NEVER_ZERO.fullmatch, words))):
        return [0.0] if _has_isolated_zero(column) and not any(map(_AMOUNT.fullmatch, words)) else []
    # The cholesterol in food has values down to 0.
    is_detached = rest.values[0] > 1 and rest.quantile(0.02) >= rest.quantile(0.5) / 4
    return [0.0] if is_detached and (len(rest) >= QUANTITY_VALUES_MIN or rest.values[0] >= 10) else []


def _has_isolated_zero(column: _Histogram) -> bool:
    """Whether a minority of zeros lies far below a narrow range of integers. Beside logarithms, such zeros are real."""
    rest = column[1:]
    if len(rest) < 2 * QUANTITY_VALUES_MIN or not NEIGHBORS <= column.rows[0] <= rest.total / 2:
        return False
    gap_min = max(10, rest.quantile(0.75) - rest.quantile(0.25), rest.quantile(0.5) / 4)
    return bool(rest.values[0] > gap_min and (rest.values % 1 == 0).all())
