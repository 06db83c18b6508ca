"""Rejects characters that cannot appear in CEL, before the library parses the expression.

The library formats a long error message for each such character, so a thousand of them take 60 ms, and any member can
submit such an expression. This check takes 0.1 ms.
"""

import re

_ESCAPE = r"""\\(?:[abfnrtv"'\\?`]|[0-3][0-7]{2}|[xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8})"""


def _string_literals(quote: str) -> str:
    """A pattern for string literals with this quote: on one or several lines, raw or with escapes."""
    three = quote * 3
    return "|".join(
        (
            rf"[bB]?[rR]{three}.*?{three}",
            rf"[bB]?[rR]{quote}[^{quote}\n\r]*+{quote}",
            rf"{three}(?:{_ESCAPE}|[^\\])*?{three}",
            rf"{quote}(?:{_ESCAPE}|[^\\{quote}\n\r])*+{quote}",
        )
    )


# Possessive quantifiers (++) prevent backtracking, so the time grows only linearly with the text.
_TOKENS = re.compile(
    "(?:"
    + "|".join(
        (
            r"[ \t\n\r\f]++",
            r"//[^\n]*+",
            _string_literals('"'),
            _string_literals("'"),
            r"`[A-Za-z0-9_./ -]++`",
            r"[A-Za-z0-9_]++",
            r"&&|\|\||==|[<>!]=?+|[-+*/%?:.,()\[\]{}]",
        )
    )
    + ")*+",
    re.DOTALL,
)


def first_invalid_character(text: str) -> int | None:
    """The index of the first character that cannot be part of CEL; None if there is none."""
    tokens = _TOKENS.match(text)
    assert tokens is not None, "the pattern also matches an empty text"
    return tokens.end() if tokens.end() < len(text) else None
