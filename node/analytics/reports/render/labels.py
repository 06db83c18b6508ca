"""Makes users' text safe to show, and measures and wraps it.

The character ranges are written out, because Unicode tables differ between Python versions.
"""

import re
from collections.abc import Callable
from typing import Final

_UNSAFE: Final = re.compile(
    "[\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ud800-\udfff\ufeff\ufff9-\ufffb\ufffe\uffff]"
)
_WIDE: Final = (
    "\u1100-\u115f\u2e80-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6"
    "\U0001f300-\U0001faff\U00020000-\U0003fffd"
)
_IS_WIDE: Final = re.compile(f"[{_WIDE}]")
_IS_COMBINING: Final = re.compile("[\u0300-\u036f\u200c\u200d\u20d0-\u20ff\ufe00-\ufe0f]")
_WORD: Final = re.compile(f" *(?:[{_WIDE}]|[^ _:{_WIDE}]+[_:]?|[_:])")
_NARROW: Final = frozenset(" !'(),./:;I[]fijlrt|-")
_BROAD: Final = frozenset("%@MWmw")


def visible(text: str) -> str:
    """The text, with escapes for control, invisible and bidirectional characters."""
    return _UNSAFE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def columns(text: str) -> int:
    """The width in a terminal."""
    return len(text) + len(_IS_WIDE.findall(text)) - len(_IS_COMBINING.findall(text))


def ems(text: str) -> float:
    """A generous estimate of the width in a sans-serif font, in units of the font size."""
    return sum(map(_hundredths, text)) / 100


def wrap(text: str, width: float, measure: Callable[[str], float] = columns) -> list[str]:
    """At least one line. Lines break at spaces, after `_` and `:`, between CJK characters, or else anywhere."""
    lines = [""]
    for word in _WORD.findall(text):
        for piece in [word] if measure(word.lstrip(" ")) <= width else word:
            if lines[-1].strip(" ") and measure(lines[-1] + piece) > width:
                lines.append(piece.lstrip(" "))
            else:
                lines[-1] += piece
    return lines


def _hundredths(character: str) -> int:
    if character in _NARROW:
        return 34
    if character in _BROAD or _IS_WIDE.match(character):
        return 100
    if _IS_COMBINING.match(character):
        return 0
    return 58 if "a" <= character <= "z" or "0" <= character <= "9" or character == "_" else 74
