"""Builds a card's HTML. Any `str` is escaped; only `Html` is inserted as it is."""

import datetime
import html
import re
from collections.abc import Iterable, Sequence
from typing import Final, Literal

RANGES_SHOWN_MAX: Final = 12

# Control, invisible and bidirectional characters. Written out, because Unicode tables differ between Python versions.
_UNSAFE = re.compile("[\x00-\x1f\x7f-\x9f\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]")
_BLOCKS = frozenset(("section", "header", "footer", "main", "div", "table", "tr", "p", "h1", "h2", "h3", "li", "ul"))
_SOURCES = {
    "proven": "Proven",
    "declared": "Declared by members",
    "unverified": "Not verifiable",
    "model": "From the model file",
}

Source = Literal["proven", "declared", "unverified", "model"]


class Html(str):
    """Markup that is already escaped. Adding or formatting it gives a plain `str`, which is escaped again."""

    __slots__ = ()


def join(*parts: str) -> Html:
    """Concatenate text and markup."""
    return Html("".join(part if isinstance(part, Html) else _escape(part) for part in parts))


def tag(name: str, *children: str, **attributes: str | int) -> Html:
    """An element. In attribute names, a trailing underscore is dropped and others become hyphens."""
    written = "".join(
        f' {key.rstrip("_").replace("_", "-")}="{_escape(str(value))}"' for key, value in attributes.items()
    )
    return Html(f"<{name}{written}>{join(*children)}</{name}>" + ("\n" if name in _BLOCKS else ""))


def quoted(text: str) -> Html:
    """Text that a member chose, isolated so that it cannot reorder or cover the card's own words."""
    return tag("bdi", text)


def digest(value: bytes | str) -> Html:
    """A digest or id in full."""
    return tag("code", quoted(value) if isinstance(value, str) else value.hex())


def badge(source: Source) -> Html:
    """A label that says how far a claim can be trusted."""
    return tag("span", _SOURCES[source], class_=f"badge {source}")


def section(title: str, source: Source, *children: str) -> Html:
    """A section of the card."""
    return tag("section", tag("h2", title, " ", badge(source)), *children, class_=source)


def note(*children: str) -> Html:
    """An explanation in small print."""
    return tag("p", *children, class_="note")


def facts(rows: Iterable[tuple[str, str]]) -> Html:
    """A table of labelled values, without those that are empty."""
    shown = (tag("tr", tag("th", label, scope="row"), tag("td", value)) for label, value in rows if value)
    return tag("table", *shown, class_="facts")


def table(headings: Sequence[str], rows: Iterable[Sequence[str]], *, numeric: bool = False) -> Html:
    """A table. With `numeric`, all columns but the first are aligned to the right."""
    head = tag("thead", tag("tr", *(tag("th", heading, scope="col") for heading in headings)))
    body = tag("tbody", *(tag("tr", *(tag("td", cell) for cell in row)) for row in rows))
    return tag("table", head, body, class_="numeric" if numeric else "text")


def listed(parts: Iterable[str], separator: str = ", ") -> Html:
    """Join text and markup with a separator."""
    return Html(join(separator).join(map(join, parts)))


def moment(time_ms: int) -> str:
    """A block's time in UTC."""
    return f"{datetime.datetime.fromtimestamp(time_ms // 1000, datetime.UTC):%Y-%m-%d %H:%M} UTC"


def runs(numbers: Iterable[int]) -> list[tuple[int, int]]:
    """The first and last number of each run of consecutive numbers."""
    spans: list[tuple[int, int]] = []
    for number in sorted(set(numbers)):
        if spans and spans[-1][1] == number - 1:
            spans[-1] = (spans[-1][0], number)
        else:
            spans.append((number, number))
    return spans


def rounds_text(numbers: Sequence[int]) -> str:
    """A list of rounds, such as `rounds 3, 7 to 9`."""
    spans = runs(numbers)
    text = ", ".join(str(first) if first == last else f"{first} to {last}" for first, last in spans[:RANGES_SHOWN_MAX])
    more = sum(last - first + 1 for first, last in spans[RANGES_SHOWN_MAX:])
    return f"{'round' if len(set(numbers)) == 1 else 'rounds'} {text}" + (f" and {more:,} more" if more else "")


def _escape(text: str) -> str:
    return html.escape(_UNSAFE.sub(lambda match: f"\\u{ord(match[0]):04x}", text))
