"""Explains why a cell that looks like a number or a date cannot be parsed. Never quotes the cell."""

import re

_NUMBER = "[+-]?[0-9][0-9.,' \u2019\u00a0\u2009\u202f]*"
_CAUSES = (
    (rf"[<>\u2264\u2265]=? ?{_NUMBER}", "it is a bound, such as a detection limit: enter a number or leave it empty"),
    (r"=.+", "it is a formula: save its result"),
    (r"#{3,}", "its column was too narrow in the spreadsheet: widen it and save the file again"),
    (rf"\({_NUMBER}\)|{_NUMBER}-", "write negative numbers with a leading minus sign"),
    (
        r"[0-9]{1,2}([./ -])([0-9]{1,2}|[A-Za-z]{3,9})\1[0-9]{1,2}([ T:].*)?",
        "its year has two digits: write all four",
    ),
    (
        "(19|20)[0-9]{6}([ T].*)?|[1-5][0-9]{4}([.][0-9]+)?|[0-9]{10}|[0-9]{13}",
        "it may be a date without separators, or a serial date: save dates in the form 2024-01-31",
    ),
    (
        rf"{_NUMBER}[^\W\d_\s%\u00b0/][^\s\d]{{0,11}}|{_NUMBER}[%\u2030\u00b0\u20ac$\u00a3\u00a5][^\s\d]{{0,11}}"
        rf"|([A-Z]{{3}}|[\u20ac$\u00a3\u00a5]) ?{_NUMBER}",
        "the number has a unit: strip it with lepton data convert --read-as unit=TEXT (such as unit=kg)",
    ),
)


def cause_of(text: str) -> str | None:
    """Return the cause and its fix, or None if the text matches no common mistake."""
    return next((cause for pattern, cause in _CAUSES if re.fullmatch(pattern, text)), None)
