"""Matches column names and categories whose spelling differs slightly.

Case, Unicode normalization and extra spaces are ignored, because programs change them silently. If that makes two names
collide, only an exact match counts.
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Final

FORMULA_SIGNS = ("=", "+", "-", "@")
TRUE_TEXTS: Final = (
    "true",
    "1",
    "1.0",
    "yes",
    "y",
    "ja",
    "oui",
    "sí",
    "wahr",
    "vrai",
    "verdadero",
    "vero",
    "\N{CJK UNIFIED IDEOGRAPH-662F}",
)
FALSE_TEXTS: Final = (
    "false",
    "0",
    "0.0",
    "no",
    "n",
    "nein",
    "non",
    "falsch",
    "faux",
    "falso",
    "\N{CJK UNIFIED IDEOGRAPH-5426}",
)


def match_names(wanted: Sequence[str], actual: Sequence[str]) -> dict[str, str]:
    """The wanted spelling of each name in `actual` that matches one in `wanted`."""
    return _match(wanted, actual, lambda name: re.sub(r"[\s_.-]+", " ", fold(name)).strip(), one_each=True)


def match_categories(wanted: Sequence[str], actual: Sequence[str]) -> dict[str, str]:
    """The wanted spelling of each category in `actual` that matches one in `wanted`."""
    return _match(wanted, actual, fold)


def is_yes_and_no(texts: Collection[str]) -> bool:
    """Whether these are one spelling of yes and one of no."""
    folded = set(map(fold, texts))
    return len(texts) == 2 and not folded.isdisjoint(TRUE_TEXTS) and not folded.isdisjoint(FALSE_TEXTS)


def fold(text: str) -> str:
    """The form in which the spellings of one category are equal."""
    folded = " ".join(unicodedata.normalize("NFKC", text).casefold().split())
    # A model may know a category with the apostrophe that escapes a formula, which the CSV reader removes.
    return folded.lstrip("'") if folded.lstrip("'").startswith(FORMULA_SIGNS) else folded


def _match(
    wanted: Sequence[str], actual: Sequence[str], folded: Callable[[str], str], *, one_each: bool = False
) -> dict[str, str]:
    exact = set(wanted) & set(actual)
    by_folded: dict[str, str | None] = {}
    for name in wanted:
        by_folded[folded(name)] = None if folded(name) in by_folded else name
    renames = {name: name for name in actual if name in exact}
    others = {name: by_folded.get(folded(name)) for name in actual if name not in exact}
    repeated = Counter(others.values())
    for name, new in others.items():
        if new is not None and not (one_each and (new in exact or repeated[new] > 1)):
            renames[name] = new
    return renames
