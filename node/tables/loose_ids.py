"""The form of an id that ignores case, spaces, punctuation and invisible marks.

Both members of a linkage must compute the same form, so a change here needs a new protocol version.
"""

import re
import string
import unicodedata
from functools import lru_cache
from typing import Final

_UNRENDERED: Final = re.compile("[\u034f\u115f\u1160\u180b-\u180f\u2800\u3164\ufe00-\ufe0f\uffa0\U000e0100-\U000e01ef]")
"""Fillers and variation selectors, which Unicode classifies as letters, accents or symbols."""
_PUNCTUATION: Final = string.punctuation + "\N{MINUS SIGN}\N{MODIFIER LETTER APOSTROPHE}\N{FRACTION SLASH}"
"""Besides the characters that Unicode classifies so."""


def loose_id(text: str) -> str:
    """Accents and leading zeros still count. The result may be empty."""
    if text.isascii() and text.isalnum():
        return text.upper()
    # People type this accent for an apostrophe, and NFKC would turn it into a combining one.
    text = unicodedata.normalize("NFKC", text.replace("\N{ACUTE ACCENT}", ""))
    return unicodedata.normalize("NFKC", "".join(filter(_counts, text)).casefold().upper())


def is_invisible(character: str) -> bool:
    """Such as a direction mark, a soft hyphen or a control character."""
    return unicodedata.category(character) in ("Cc", "Cf") or _UNRENDERED.match(character) is not None


@lru_cache(maxsize=1 << 16)
def _counts(character: str) -> bool:
    is_separator = unicodedata.category(character).startswith(("P", "Z")) or character in _PUNCTUATION
    return not is_separator and not is_invisible(character)
