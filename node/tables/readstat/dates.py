"""Recognizes the date and time formats of SPSS, Stata and SAS, and writes their numbers as ISO 8601 text.

All three store dates as numbers, which only the display format marks. pyreadstat converts just a few formats.
"""

import re
from dataclasses import dataclass
from typing import Any, Final, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

Unit = Literal["day", "second", "millisecond", "leap millisecond", "week", "month", "quarter", "half-year"]
Kind = Literal["date", "datetime", "time"]

_DAY_S: Final = 86_400
_SPSS_EPOCH, _SAS_EPOCH = np.datetime64("1582-10-14", "s"), np.datetime64("1960-01-01", "s")
_FIRST, _END = np.datetime64("0001-01-01", "s"), np.datetime64("10000-01-01", "s")
_LEAP_MONTHS: Final = (
    "1972-07 1973-01 1974-01 1975-01 1976-01 1977-01 1978-01 1979-01 1980-01 1981-07 1982-07 1983-07 1985-07 1988-01 "
    "1990-01 1991-01 1992-07 1993-07 1994-07 1996-01 1997-07 1999-01 2006-01 2009-01 2012-07 2015-07 2017-01"
)
"""The months that follow a leap second."""
_LEAP_S: Final = (np.array(_LEAP_MONTHS.split(), "datetime64[s]") - _SAS_EPOCH).astype(np.int64) + np.arange(27)
_MONTHS: Final = {"month": 1, "quarter": 3, "half-year": 6}
_STATA_UNITS: Final[dict[str, Unit]] = {
    "c": "millisecond",
    "C": "leap millisecond",
    "d": "day",
    "w": "week",
    "m": "month",
    "q": "quarter",
    "h": "half-year",
}
_SPSS: Final[dict[Kind, str]] = {
    "date": "[AEJS]?DATE|QYR|MOYR|WKYR",
    "datetime": "DATETIME|YMDHMS",
    "time": "[DM]?TIME",
}
_LANGUAGE = "(EUR|AFR|CAT|CRO|CSY|DAN|DES|DEU|ENG|ESP|FIN|FRA|FRS|HUN|ITA|MAC|NLD|NOR|POL|PTG|RUS|SLO|SVE)DF"
_SAS: Final[dict[Kind, str]] = {
    "date": (
        "DATE|DAY|DOWNAME|(DDMMYY|MMDDYY|YYMMDD|MMYY|YYMM|YYQR?)[BCDNPS]?|JUL(DAY|IAN)|PDJUL[GI]|MON(NAME|TH|YY)|QTRR?|"
        "WEEK(DAT[EX]|DAY|[UVW])|WORDDAT[EX]|YEAR|YYMON|YYQZ|YYWEEK[UVW]|MINGUO|NENGO|HDATE|HEBDATE|NLDATE[A-Z]*|"
        f"(B|E|IS)8601DA|{_LANGUAGE}(DD|DE|DN|DWN|MN|MY|WDX|WKX)"
    ),
    "datetime": (
        "DATETIME|DATEAMPM|MDYAMPM|DT(DATE|MONYY|WKDATX|YEAR|YYQC|WEEKV)|NLDATM[A-Z]*|(B|E|IS)8601(D[NTXZ]|LX)|"
        f"{_LANGUAGE}DT"
    ),
    "time": "TIME|TIMEAMPM|TOD|HHMM|HOUR|MMSS|NLTIM(E|AP)|(B|E|IS)8601(T[MXZ]|LZ)",
}
_SAS_OTHERS: Final = (
    "|F|D|E|Z|BEST[DX]?|COMMAX?|DOLLARX?|EUROX?|YEN|PERCENTN?|NEGPAREN|NUMX|FRACT|PVALUE|SSN|HEX|BINARY|OCTAL|"
    "NL(NUM|MNY|MNI|MNL|PCT|BEST)[A-Z]*|[$](|F|CHAR|UPCASE|QUOTE|VARYING|ASCII|HEX)"
)
"""Built-in formats that leave the meaning of a value unchanged."""
_YEAR_MICROSECONDS: Final = 366 * 86_400 * 10**6


@dataclass(frozen=True, slots=True)
class DateFormat:
    """What a variable's numbers count, and since when."""

    kind: Kind
    unit: Unit
    epoch: np.datetime64 = _SAS_EPOCH
    """Stata has the same as SAS."""


def date_format(file_kind: str, display: str) -> DateFormat | None:
    """The meaning of a numeric variable with this display format; None if it is not a date or time."""
    if file_kind == "dta":
        found = re.match("%-?(?:t([cCdwmqh])|d)(.*)", display)
        if found is None:
            return None
        unit = _STATA_UNITS[found[1] or "d"]
        if not unit.endswith("millisecond"):
            return DateFormat("date", unit)
        is_time = found[2] and not re.sub(r"[Hh]{2}|MM|mm|SS|\.?s+|[AaPp]\.?[Mm]\.?|!.|[:._ ]", "", found[2])
        return DateFormat("time" if is_time else "datetime", unit)
    for kind, pattern in (_SPSS if file_kind == "sav" else _SAS).items():
        if re.fullmatch(pattern, _name(display)):
            if file_kind == "sav":
                return DateFormat(kind, "second", _SPSS_EPOCH)
            return DateFormat(kind, "day" if kind == "date" else "second")
    return None


def is_ignored(file_kind: str, display: str) -> bool:
    """Whether a format that is not a `date_format` may give the values a meaning: a calendar, or a SAS catalog's."""
    if file_kind in ("sav", "dta"):
        return display.startswith(("%t", "%-t"))
    return not re.fullmatch(_SAS_OTHERS, _name(display))


def is_in_range(numbers: Any, format_: DateFormat) -> bool:
    """Whether all numbers are dates in the years 1 to 9999."""
    return bool(_microseconds(numbers, format_)[1].sum() == len(numbers) - numbers.null_count)


def as_iso_text(numbers: Any, format_: DateFormat) -> Any:
    """Write numbers as dates or times. One that is out of range stays a number, for the caller to report."""
    microseconds, is_valid = _microseconds(numbers, format_)
    instants = pa.array(format_.epoch + microseconds.astype("timedelta64[us]"))
    texts = (instants.cast(pa.date32(), safe=False) if format_.kind == "date" else instants).cast(pa.string())
    if format_.kind == "time":
        # Stata and SAS show the time of day of a full date with the same formats.
        has_date = (np.abs(microseconds) > _YEAR_MICROSECONDS) & (format_.epoch == _SAS_EPOCH)
        texts = pc.if_else(has_date, texts, _durations(microseconds))
    if format_.kind != "date":
        texts = pc.utf8_rtrim(pc.utf8_rtrim(texts, "0"), ".")
    return pc.if_else(is_valid, texts, numbers.cast(pa.string()))


def _name(display: str) -> str:
    return re.sub(r"[0-9]*(\.[0-9]*)?$", "", display.upper())


def _microseconds(numbers: Any, format_: DateFormat) -> tuple[Any, Any]:
    """Return (microseconds since the epoch, which of them are valid)."""
    values = numbers.to_numpy(zero_copy_only=False)
    is_valid = np.abs(values) < 1e15
    seconds = _seconds(np.where(is_valid, values, 0.0), format_.unit)
    first, end = ((limit - format_.epoch).astype(np.int64) for limit in (_FIRST, _END))
    is_valid &= (seconds >= first) & (seconds < end)
    whole, fraction = np.divmod(np.where(is_valid, seconds, 0.0), 1)
    # A double has 15 digits, of which the seconds since 1582 take 11.
    digits = 3 if format_.unit.endswith("millisecond") else 5 if format_.epoch == _SPSS_EPOCH else 6
    rounded = np.rint(fraction * 10**digits).astype(np.int64) * 10 ** (6 - digits)
    return whole.astype(np.int64) * 10**6 + rounded, is_valid


def _seconds(values: Any, unit: Unit) -> Any:
    match unit:
        case "second":
            return values
        case "day":
            return np.floor(values) * _DAY_S
        case "millisecond":
            return values / 1000
        case "leap millisecond":
            return values / 1000 - np.searchsorted(_LEAP_S, values / 1000, "right")
        case _:
            periods = np.floor(np.clip(values, -1e7, 1e7)).astype(np.int64)
            # Each of Stata's years has 52 weeks, and starts a new one.
            months, weeks = (periods // 52 * 12, periods % 52) if unit == "week" else (periods * _MONTHS[unit], 0)
            starts = _SAS_EPOCH.astype("datetime64[M]") + months.astype("timedelta64[M]")
            return (starts - _SAS_EPOCH).astype(np.float64) + weeks * 7 * _DAY_S


def _durations(microseconds: Any) -> Any:
    """HH:MM:SS.ffffff, which may be negative or longer than a day."""
    hours, rest = np.divmod(np.abs(microseconds), 3600 * 10**6)
    minutes = pc.utf8_slice_codeunits(pa.array(rest, pa.time64("us")).cast(pa.string()), 2)
    sign = pc.if_else(microseconds < 0, "-", "")
    return pc.binary_join_element_wise(sign, pc.utf8_lpad(pa.array(hours).cast(pa.string()), 2, "0"), minutes, "")
