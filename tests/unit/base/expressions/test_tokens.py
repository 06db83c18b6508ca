"""What is no part of CEL is refused before the library reads it, and nothing else is."""

import pytest

from node.base.expressions import EXPRESSION_CHARACTERS_MAX, Boolean, ExpressionError, Language, Place, Reason, Text
from node.base.expressions.tokens import first_invalid_character

LANGUAGE = Language({"b": Boolean(), "s": Text(100)})


@pytest.mark.parametrize(
    "text",
    [
        "b",
        "s == '@ é 😀 \" \\' \\n \\x41 \\u00e9 \\101 \\\\'",
        's != "it\'s"',
        "s == '''\n'one'\n'''",
        's == """ "" """',
        "s == r'\\d' || s == R'''\\q'''",
        "b // @ # é",
        "b\r\n\t|| !b && s <= 'a' && s >= 'a' && s < 'a' && s > 'a'",
        "1 + 2 - 3 * 4 / 5 % 6 == (b ? 0x1F : -1) || s in ['a', \"b\"] || size(s) == 0",
        "s == '' + ''''''",
    ],
)
def test_what_the_library_takes_has_no_stray(text):
    assert LANGUAGE.compile(text).text == text
    assert first_invalid_character(text) is None


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("b @ b", 2),
        ("b & b", 2),
        ("b = b", 2),
        ("b ||| b", 4),
        ("s == '\n'", 5),
        ("s == '\\q'", 5),
        ("b é", 2),
        ("\0", 0),
    ],
)
def test_the_first_stray_is_found(text, at):
    assert first_invalid_character(text) == at


@pytest.mark.parametrize("sign", ["@", "😀", "'\n", "&|"])
def test_a_text_full_of_strays_is_not_given_to_the_library(sign):
    # Its report of them has a hundred thousand characters, and takes it sixty milliseconds.
    text = "b ||\n" + sign * (EXPRESSION_CHARACTERS_MAX // 2 - 5)

    with pytest.raises(ExpressionError) as refused:
        LANGUAGE.compile(text)

    assert refused.value.reason is Reason.SYNTAX
    assert "unexpected character" in refused.value.words
    assert refused.value.place == Place(2, 1)
