"""Explains a mistyped name."""

from collections.abc import Iterable
from difflib import get_close_matches

from node.analytics.errors import AnalyticsError

LISTED_MAX = 12
_NAME_CHARACTERS_MAX = 100


def unknown(what: str, name: str, known: Iterable[str]) -> AnalyticsError:
    """The error for a column, level or cohort that doesn't exist, with the name that was probably meant."""
    names = list(known)
    name = name[:_NAME_CHARACTERS_MAX]
    if match := closest(name, names):
        return AnalyticsError(f"there is no {what} {name!r}: did you mean {match!r}?")
    return AnalyticsError(f"there is no {what} {name!r}" + (f": choose from {listed(names)}" if names else ""))


def closest(name: str, names: Iterable[str]) -> str | None:
    """The most similar name. One that only adds a suffix, such as a unit, counts as similar."""
    by_folded = {other.casefold(): other for other in names}
    folded = name.casefold()
    longer = sorted((other for other in by_folded if folded and other.startswith(folded)), key=len)
    matches = longer or get_close_matches(folded, by_folded, n=1) or [other for other in by_folded if folded in other]
    return by_folded[matches[0]] if matches else None


def listed(names: Iterable[str]) -> str:
    """The first names, quoted, and the number of others."""
    quoted = [repr(name) for name in names]
    more = len(quoted) - LISTED_MAX
    return ", ".join(quoted[:LISTED_MAX]) + (f" and {more} more" if more > 0 else "")
