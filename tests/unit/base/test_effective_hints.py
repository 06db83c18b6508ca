"""Which `--read-as` hints still apply after later ones."""

import pytest

from node.base.read_hints import effective_hints
from node.tables import parse_read_as


@pytest.mark.parametrize(
    ("hints", "expected"),
    [
        ("visible-rows all-rows", "all-rows"),
        ("all-rows codes visible-rows", "visible-rows codes"),
        ("sheet=a form=bp sheet=b", "sheet=b form=bp"),
        ("decimal-comma day-first decimal-point", "decimal-point day-first"),
        ("unit=kg unit=% missing=a=9 missing=a=8", "unit=kg unit=% missing=a=9 missing=a=8"),
    ],
)
def test_a_later_hint_replaces_one_for_the_same_setting(hints, expected):
    effective = effective_hints(hints.split())

    assert list(effective) == expected.split()
    assert parse_read_as(effective) == parse_read_as(hints.split())
