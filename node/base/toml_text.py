"""Writes the variable parts of a TOML file, so that no name or value can add a setting to it.

A drafted file is mostly fixed text, which explains its settings. Whatever comes from a table, a file's name or a user
must pass through one of these functions. tomlkit is imported lazily, because most commands write no file.
"""

import re
import textwrap
from collections.abc import Mapping
from typing import Any, Final

COMMENT_CHARACTERS_MAX: Final = 118
_BREAKS_COMMENT: Final = re.compile("[\x00-\x08\x0a-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")
"""What TOML forbids in a comment, what an editor shows as a line break, and what UTF-8 cannot encode."""


def to_toml(value: Any) -> str:
    """A string, number, boolean or date, a list of those, or a mapping as an inline table."""
    import tomlkit

    if not isinstance(value, Mapping):
        text: str = tomlkit.item(value).as_string()
        return text
    if not value:
        return "{}"
    settings = ", ".join(setting(key, part) for key, part in value.items())
    return f"{{ {settings} }}"


def toml_key(name: str) -> str:
    """The name as one key, in quotes if it needs them."""
    import tomlkit

    return tomlkit.key(name).as_string()


def setting(key: str, value: Any, remark: str = "") -> str:
    """The line `key = value`, with an optional comment."""
    line = f"{toml_key(key)} = {to_toml(value)}"
    return f"{line}    {comment_line(remark)}" if remark else line


def comment_line(text: str) -> str:
    """A comment of exactly one line."""
    return f"# {one_line(text)}"


def comment(text: str, indent: str = "", width: int = COMMENT_CHARACTERS_MAX) -> list[str]:
    """The lines of a wrapped comment. `indent` begins the first, such as `- `."""
    lines = textwrap.wrap(text, width - len("# "), initial_indent=indent, subsequent_indent=" " * len(indent))
    return [comment_line(line) for line in lines]


def one_line(text: str) -> str:
    """The text for use in a comment. Its escapes are TOML's, so a setting that is commented out keeps its value."""
    return _BREAKS_COMMENT.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
