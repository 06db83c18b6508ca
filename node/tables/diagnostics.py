"""Explains why a cell that looks like a number or a date cannot be parsed. Never quotes the cell."""

import re
from collections.abc import Iterable

from node.base.messages import Message

_NUMBER = "[+-]?[0-9][0-9.,' \u2019\u00a0\u2009\u202f]*"
_BOUND = rf"[<>\u2264\u2265]=? ?{_NUMBER}"
_RANGE = rf">?{_NUMBER}((-|\u2013|\u2014|~|to|bis) ?(<=?|\u2264)? ?{_NUMBER}|\+)"
_UNIT = r"[^\d]{0,12}"
_CURRENCY_CODE = "[A-Z]{3}(?!0[0-9]|[0-9]{5})"
"""As in EUR250. With a leading zero or a long run of digits, as in PAT007 and NID1000003, it is an id's prefix."""
_CAUSES = (
    (_BOUND, Message.of("it is a bound, such as a detection limit: enter a number or leave it empty")),
    (r"=.+", Message.of("it is a formula: save its result")),
    (r"#{3,}", Message.of("its column was too narrow in the spreadsheet: widen it and save the file again")),
    (rf"\({_NUMBER}\)|{_NUMBER}-", Message.of("write negative numbers with a leading minus sign")),
    (
        r"[0-9]{1,2}([./ -])([0-9]{1,2}|[A-Za-z]{3,9})\1[0-9]{1,2}([ T:].*)?",
        Message.of("its year has two digits: write all four"),
    ),
    (
        "(19|20)[0-9]{6}([ T].*)?|[1-5][0-9]{4}([.][0-9]+)?|[0-9]{10}|[0-9]{13}",
        Message.of("it may be a date without separators, or a serial date: save dates in the form 2024-01-31"),
    ),
    (
        rf"{_NUMBER}[^\W\d_\s%\u00b0/][^\s\d]{{0,11}}|{_NUMBER}[%\u2030\u00b0\u20ac$\u00a3\u00a5][^\s\d]{{0,11}}"
        rf"|({_CURRENCY_CODE}|[\u20ac$\u00a3\u00a5]) ?{_NUMBER}",
        Message.of("the number has a unit: strip it with {lepton data convert} --read-as unit=TEXT (such as unit=kg)"),
    ),
)


def are_bands(texts: Iterable[str]) -> bool:
    """Whether these cells are categories such as <=20, 21-40 and >60: ranges, or bounds on both sides of a cut."""
    distinct = {text.strip() for text in texts}
    bounds = {text for text in distinct if re.fullmatch(_BOUND + _UNIT, text)}
    ranges = {text for text in distinct if re.fullmatch(_RANGE + _UNIT, text)}
    has_both_sides = {text[0] in "<\u2264" for text in bounds} == {True, False}
    return 2 * len(bounds | ranges) > len(distinct) and (bool(ranges) or has_both_sides)


def cause_of(text: str) -> str | None:
    """Return the cause and its fix, or None if the text matches no common mistake."""
    return next((cause for pattern, cause in _CAUSES if re.fullmatch(pattern, text)), None)
