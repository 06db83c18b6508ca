"""Recognizes units of measurement, such as `mg/dL`, and finds the conversion between two of them."""

import math
import re
import unicodedata
from dataclasses import dataclass, replace
from typing import Final

DECIMALS_MAX: Final = 15
"""The most decimals to which a conversions file can round."""
_PREFIXES: Final = {"f": 1e-15, "p": 1e-12, "n": 1e-9, "u": 1e-6, "m": 1e-3, "c": 1e-2, "d": 0.1, "h": 100.0}
_PREFIXES.update({"k": 1e3, "M": 1e6, "G": 1e9})
_PREFIX_WORDS: Final = {"nano": "n", "micro": "u", "milli": "m", "centi": "c", "deci": "d", "kilo": "k", "mega": "M"}
_DAY_S: Final = 86_400
_METRIC: Final = (
    # The quantity, the unit's size, its symbols, their usual prefixes, and its names.
    ("mass", 1, "g", "pnumk", "gram"),
    ("amount", 1, "mol", "fpnum", "mole mol"),
    ("equivalents", 1, "Eq", "um", ""),
    ("activity", 1, "U IU", "umk", ""),
    ("activity", 6e7, "kat", "nu", ""),
    ("volume", 1, "L", "fnumcd", "liter litre"),
    ("length", 1, "m", "numck", "meter metre"),
    ("time", 1, "s sec", "num", "second"),
    ("pressure", 1, "Pa", "mhkM", "pascal"),
    ("pressure", 1e5, "bar", "m", ""),
    ("power", 1, "W", "mkMG", "watt"),
    ("energy", 1, "J", "kMG", "joule"),
    ("energy", 3600, "Wh", "kMG", ""),
    ("voltage", 1, "V", "umk", "volt"),
    ("current", 1, "A", "umk", "ampere"),
    ("frequency", 1, "Hz", "kMG", ""),
    ("force", 1, "N", "k", "newton"),
)
_OTHERS: Final = {
    "mass": {"mcg": 1e-6, "lb lbs pound pounds": 453.59237, "oz ounce ounces": 28.349523125, "tonne tonnes": 1e6},
    "amount": {"mcmol": 1e-6},
    "volume": {"mm3": 1e-6, "cm3 cc": 1e-3, "m3": 1e3},
    "area": {"mm2": 1e-6, "cm2": 1e-4, "m2": 1.0},
    "length": {"in inch inches": 0.0254, "ft foot feet": 0.3048, "mi mile miles": 1609.344},
    "time": {
        "min mins minute minutes": 60.0,
        "h hr hrs hour hours": 3600.0,
        "d day days 24h": _DAY_S,
        "wk week weeks": 7 * _DAY_S,
        "mo month months": 365.25 / 12 * _DAY_S,
        "a y yr yrs year years": 365.25 * _DAY_S,
    },
    "pressure": {"mmHg mm[Hg] torr": 133.322387, "cmH2O": 98.0665, "psi": 6894.757293, "atm": 101_325.0},
    "energy": {"kcal": 4184.0},
    "length/time": {"mph": 0.44704, "kph": 1 / 3.6, "knot knots": 1852 / 3600},
    "count": {"1 cells beats": 1.0},
    "count/time": {"bpm": 1 / 60},
    "share": {"% percent": 0.01, "fraction proportion": 1.0},
}
_TEMPERATURES: Final = {
    "K kelvin": (1.0, 0.0),
    "°C C degC Cel celsius": (1.0, 273.15),
    "°F F degF [degF] fahrenheit": (5 / 9, 459.67 * 5 / 9),
}


@dataclass(frozen=True, slots=True)
class Conversion:
    """A value in the new unit is value * factor * M ** molar_power + offset, for a molar mass of M g/mol."""

    factor: float
    offset: float = 0.0
    molar_power: int = 0
    only_for: str = ""
    """The measurement to which it applies, unless it applies to all."""

    @property
    def is_identity(self) -> bool:
        return math.isclose(self.factor, 1) and not self.offset and not self.molar_power


@dataclass(frozen=True, slots=True)
class _Unit:
    quantity: str
    """Such as `mass/volume`. Nothing cancels, because mg/g and mmol/mol are different measures."""
    size: float
    zero: float = 0.0


def _known_units() -> dict[str, _Unit]:
    units: dict[str, _Unit] = {}
    for quantity, size, symbols, prefixes, names in _METRIC:
        words = [name + plural for name in names.split() for plural in ("", "s")]
        units |= dict.fromkeys((*symbols.split(), *words), _Unit(quantity, size))
        for prefix in prefixes:
            units |= {prefix + symbol: _Unit(quantity, size * _PREFIXES[prefix]) for symbol in symbols.split()}
        for start, prefix in _PREFIX_WORDS.items():
            units |= {start + word: _Unit(quantity, size * _PREFIXES[prefix]) for word in words}
    for quantity, sizes in _OTHERS.items():
        units |= {name: _Unit(quantity, size) for names, size in sizes.items() for name in names.split()}
    for names, (degree, zero) in _TEMPERATURES.items():
        units |= dict.fromkeys(names.split(), _Unit("temperature", degree, zero))
    return units | {f"{prefix}M": _Unit("amount/volume", _PREFIXES[prefix]) for prefix in "pnum"}


_UNITS: Final = _known_units()
# The master equation between the NGSP's percent and the IFCC's mmol/mol.
_HBA1C: Final = Conversion(0.09148, 2.152, only_for="HbA1c")


def find_conversion(old: str, new: str) -> Conversion | None:
    """None if a unit is unknown, or if they seem to measure different things: `m` may be short for months."""
    if _spelling(old) == _spelling(new):
        return Conversion(1.0)
    source, target = _parse(old), _parse(new)
    if source is None or target is None:
        return None
    factor = source.size / target.size
    if source.zero != target.zero and source.quantity == target.quantity:
        offset = (source.zero - target.zero) / target.size
        return Conversion(factor, offset, only_for="temperatures; for their differences, omit the offset")
    if source.quantity == target.quantity:
        return Conversion(factor)
    if re.sub("^amount", "mass", source.quantity) == target.quantity:
        return Conversion(factor, molar_power=1)
    if re.sub("^mass", "amount", source.quantity) == target.quantity:
        return Conversion(factor, molar_power=-1)
    if (source, target) == (_parse("mmol/mol"), _parse("%")):
        return _HBA1C
    if (source, target) == (_parse("%"), _parse("mmol/mol")):
        return replace(_HBA1C, factor=1 / _HBA1C.factor, offset=-_HBA1C.offset / _HBA1C.factor)
    return None


def _spelling(text: str) -> str:
    """Without the differences that never matter. Case can: mW is not MW."""
    text = re.sub("10(?=[¹²³⁶⁹])", "10^", text).replace("\N{MASCULINE ORDINAL INDICATOR}", "°")
    text = unicodedata.normalize("NFKC", text).replace("\N{GREEK SMALL LETTER MU}", "u")
    text = re.sub(r"\b([umd])l\b", r"\1L", text)
    return "".join(text.replace(" per ", "/").split())


def _parse(text: str) -> _Unit | None:
    first, *divisors = _spelling(text).split("/")
    unit = _simple_unit(first or "1")
    if len(divisors) > 2:
        return None
    for divisor in map(_simple_unit, divisors):
        if unit is None or divisor is None:
            return None
        unit = _Unit(f"{unit.quantity}/{divisor.quantity}", unit.size / divisor.size)
    return unit


def _simple_unit(text: str) -> _Unit | None:
    if power := re.fullmatch(r"[x*\N{MULTIPLICATION SIGN}]?10[\^*eE]([0-9]{1,2})", text):
        return _Unit("count", 10.0 ** int(power[1]))
    text = text.replace("^", "")
    if text in _UNITS:
        return _UNITS[text]
    alike = {unit for name, unit in _UNITS.items() if name.lower() == text.lower()}
    return alike.pop() if len(alike) == 1 else None
