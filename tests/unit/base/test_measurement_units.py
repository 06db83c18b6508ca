"""Conversions between units, against well-known values."""

import pytest

from node.base.measurement_units import find_conversion


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("mg/dl", "MG / DL"),
        ("µmol/L", "umol/l"),
        ("ng/mL", "mcg/L"),
        ("micromol/L", "mcmol/l"),
        ("mL/min/1.73m2", "ml/min/1.73 m²"),
        ("10⁹/L", "x10^3/uL"),
        ("kg/m²", "kg/m^2"),
        ("Years", "yr"),
        ("mm Hg", "mmHg"),
        ("℃", "degC"),
        ("mM", "mmol/L"),
        ("bpm", "/min"),
        ("points", "points"),
    ],
)
def test_equivalent_units_need_no_conversion(old, new):
    assert find_conversion(old, new).is_identity


@pytest.mark.parametrize(
    ("value", "old", "expected", "new"),
    [
        (212, "°F", 100, "°C"),
        (0, "°C", 273.15, "K"),
        (14, "g/dL", 140, "g/L"),
        (1, "kg", 2.2046, "lbs"),
        (18, "months", 1.5, "years"),
        (760, "mmHg", 101.325, "kPa"),
        (1, "MW", 1e9, "mW"),
        (1, "MPa", 1e9, "mPa"),
        (60, "mph", 96.56, "km/h"),
        (7, "%", 53, "mmol/mol"),
        (1, "mg/dL", 88.4, "µmol/L"),
    ],
)
def test_conversions_give_known_values_in_both_directions(value, old, expected, new):
    def convert(number, conversion):
        assert not conversion.is_identity
        return number * conversion.factor * 113.12**conversion.molar_power + conversion.offset

    assert convert(value, find_conversion(old, new)) == pytest.approx(expected, rel=1e-3)
    assert convert(expected, find_conversion(new, old)) == pytest.approx(value, rel=1e-3)


@pytest.mark.parametrize(
    ("old", "new"),
    [("m", "months"), ("G/L", "10^9/L"), ("mw", "kW"), ("mEq/L", "mmol/L"), ("points", "%"), ("//", "g"), ("g/0", "g")],
)
def test_ambiguous_or_unknown_units_have_no_conversion(old, new):
    assert find_conversion(old, new) is None
