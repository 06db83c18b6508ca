"""Applies the matching of `node.base.spellings` to cells, and writes it as regular expressions."""

import re
import unicodedata
from collections import Counter
from collections.abc import Sequence
from typing import Any

import pyarrow as pa

from node.base.column_names import name_words as name_words
from node.base.spellings import FORMULA_SIGNS
from node.base.spellings import fold as fold
from node.base.spellings import match_categories as match_categories
from node.base.spellings import match_names as match_names
from node.tables.normalization import BLANKS

_SPACE = r"[\t-\r\x1c-\x1f\x85\pZ]"
"""What `str.split` splits at."""
_PADDING = _SPACE[:-1] + "".join(rf"\x{{{ord(blank):x}}}" for blank in BLANKS) + "]*"
_FULL_WIDTH = 0xFEE0
"""The distance from a printable ASCII character to its full-width form."""


def with_categories(cells: Any, categories: Sequence[str]) -> Any:
    """Text cells in which every match of a category has that category's spelling."""
    encoded = cells.dictionary_encode()
    distinct = encoded.dictionary.to_pylist()
    renames = match_categories(categories, [text for text in distinct if text is not None])
    if all(old == new for old, new in renames.items()):
        return cells
    return pa.array([renames.get(text, text) for text in distinct], pa.string()).take(encoded.indices)


def category_patterns(categories: Sequence[str]) -> list[str]:
    """Return an RE2 pattern per category that matches the raw cells read as it, for use outside Python.

    Unicode compatibility forms are covered only for the category's own spelling and full-width ASCII.
    """
    spellings = Counter(map(fold, categories))
    patterns = []
    for category in categories:
        folded = fold(category)
        # No cell is exactly equal to a category with blanks around it: the reader removes them.
        forms = ["".join(map(_composed_or_not, category))] if category == category.strip(BLANKS) else []
        if spellings[folded] == 1:
            apostrophes = "'*" if folded.startswith(FORMULA_SIGNS) else ""
            own = " ".join(category.split())
            texts = [folded] if own.casefold() == folded else [folded, own]
            forms += [f"(?i:{apostrophes}{_any_spelling(text)})" for text in texts]
        patterns.append(padded("|".join(forms)))
    return patterns


def padded(pattern: str) -> str:
    """An RE2 pattern that also allows the blanks that the reader removes around a cell."""
    return f"{_PADDING}(?:{pattern}){_PADDING}"


def literal(text: str) -> str:
    """An RE2 pattern of exactly this text."""
    return "".join(char if char.isascii() and char.isalnum() else rf"\x{{{ord(char):x}}}" for char in text)


def _any_spelling(text: str) -> str:
    parts = []
    for part in re.findall("ss|.", text, re.DOTALL):
        if part == " ":
            parts.append(f"{_SPACE}+")
        elif part == "ss":
            # Case folding turns ß into ss, but RE2 only folds one character into one.
            parts.append(f"(?:{_any_spelling('s') * 2}|ß)")
        elif "!" <= part <= "~":
            parts.append(f"[{literal(part + chr(ord(part) + _FULL_WIDTH))}]")
        else:
            parts.append(_composed_or_not(part))
    return "".join(parts)


def _composed_or_not(character: str) -> str:
    decomposed = unicodedata.normalize("NFD", character)
    return literal(character) if decomposed == character else f"(?:{literal(character)}|{literal(decomposed)})"
