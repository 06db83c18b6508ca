"""Numbers print as journals print them, whatever their last binary digit."""

import math

import pytest

from node.analytics.reports.numbers import fixed, number, p_value, percent, plain, with_interval


@pytest.mark.parametrize(
    ("value", "text"),
    [
        *((0.012345, "0.0123"), (1.2, "1.20"), (1234.6, "1235"), (9.9996, "10.0"), (-0.0, "0"), (-2.5e-7, "-2.50e-07")),
        *((3e12, "3.00e+12"), (None, "NA"), (math.nan, "NA"), (-math.inf, "-Inf")),
    ],
)
def test_number_has_three_significant_digits(value, text):
    assert number(value) == text


def test_p_values_percentages_and_grid_values():
    assert [p_value(p) for p in (0, 0.00099, 0.001, 0.0484, 0.43, 1, None)] == [
        *("<0.001", "<0.001", "0.001", "0.048", "0.43", "1.00", "NA")
    ]
    assert (percent(0.125), fixed(-0.001, 2), plain(0.1 + 0.2), plain(3650.0)) == ("12.5%", "0.00", "0.3", "3650")


@pytest.mark.parametrize(
    ("values", "text"),
    [
        ((1.52, 1.1, 2.09), "1.52 (1.10 to 2.09)"),
        ((1.00312, 1.0012, 1.005), "1.0031 (1.0012 to 1.0050)"),
        ((0.05, 0.004, 0.9), "0.05 (0.0040 to 0.90)"),
        ((250.44, 180.1, 320.7), "250.4 (180.1 to 320.7)"),
        ((1.0000021, 1.0000011, 1.0000031), "1.0000021 (1.0000011 to 1.0000031)"),
        ((2e-9, 1e-9, 3e-9), "2.000e-09 (1.000e-09 to 3.000e-09)"),
        ((2.5, 0.02, 4000.0), "2.50 (0.02 to 4000)"),
        ((1e8, 0.0, math.inf), "100000000 (0.00 to Inf)"),
    ],
)
def test_an_estimate_differs_from_its_limits(values, text):
    assert with_interval(*values) == text


@pytest.mark.parametrize("tie", [0.0625, 0.125, 0.375, 0.001, 0.1, 0.0001, 1.125, 99.95])
@pytest.mark.parametrize("printed", [p_value, number, percent, plain, lambda value: with_interval(value, 0, 2 * value)])
def test_last_digit_differences_do_not_change_the_text(printed, tie):
    assert printed(tie * (1 - 1e-14)) == printed(tie) == printed(tie * (1 + 1e-14))
