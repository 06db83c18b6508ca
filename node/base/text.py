"""Decides which characters may appear in the texts, column names and categories that members show to each other."""

import re
import unicodedata
from typing import Final

_JOINERS: Final = "\u200c\u200d"
"""The zero-width non-joiner and joiner, which Persian, Indic scripts and emoji sequences need."""
_EMOJI: Final = range(0x1F000, 0x1FB00)
"""Listed explicitly, because `str.isprintable` rejects emoji that are newer than the interpreter."""
_TAGGED_FLAGS: Final = re.compile(
    "|".join(
        "\U0001f3f4" + "".join(chr(0xE0000 + ord(letter)) for letter in region) + "\U000e007f"
        for region in ("gbeng", "gbsct", "gbwls")
    )
)
"""The only recommended emoji with tag characters (UTS #51). Other tags would carry invisible text."""
# Regular expressions, because a loop over characters takes a hundred times as long: two seconds for a block of schemas.
_UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
_UNSAFE_IN_LINES = re.compile("[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def is_text(text: str, characters_max: int, *, lines: bool = False) -> bool:
    """Whether a text has at most `characters_max` characters and can be displayed safely.

    It may contain no control characters, and none that change the writing direction. `lines` allows line breaks. The
    ranges are written out, because `str.isprintable` depends on the version of Python.
    """
    return len(text) <= characters_max and (_UNSAFE_IN_LINES if lines else _UNSAFE).search(text) is None


def unsafe_character(text: str) -> str | None:
    """Name the first character that could hide text or spoof a display, such as `U+202E (RIGHT-TO-LEFT OVERRIDE)`.

    These are control and formatting characters. A joiner is allowed next to a visible non-ASCII character: within
    ASCII text it would only make two different names look the same.
    """
    if text.isprintable():
        return None
    text = _TAGGED_FLAGS.sub("\U0001f3f4", text)
    for index, character in enumerate(text):
        if character in _JOINERS:
            is_safe = any(not other.isascii() and _is_visible(other) for other in text[max(0, index - 1) : index + 2])
        else:
            is_safe = _is_visible(character) or unicodedata.category(character) == "Zs"
        if not is_safe:
            name = unicodedata.name(character, "")
            return f"U+{ord(character):04X}" + (name and f" ({name})")
    return None


def _is_visible(character: str) -> bool:
    return character.isprintable() or ord(character) in _EMOJI
