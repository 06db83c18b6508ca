"""Builds HTML and SVG. Any `str` is escaped; only `Markup` is inserted as it is."""

import html
from typing import Final

from node.analytics.reports.numbers import stable
from node.analytics.reports.render.labels import visible

_INLINE: Final = frozenset(("td", "th", "bdi", "code", "span", "strong", "dt", "tspan"))


class Markup(str):
    """Escaped text. Adding or formatting it gives a plain `str`, which is escaped again."""

    __slots__ = ()


def join(*parts: str) -> Markup:
    """Concatenate text and markup."""
    return Markup("".join(part if isinstance(part, Markup) else html.escape(visible(part)) for part in parts))


def tag(name: str, /, *children: str, **attributes: str | float) -> Markup:
    """An element. In attribute names, a trailing underscore is dropped and others become hyphens."""
    written = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{join(value) if isinstance(value, str) else coordinate(value)}"'
        for key, value in attributes.items()
    )
    return Markup(f"<{name}{written}>{join(*children)}</{name}>" + ("" if name in _INLINE else "\n"))


def coordinate(value: float) -> str:
    """A position to a tenth of a pixel."""
    return f"{stable(value):z.1f}".removesuffix(".0")
