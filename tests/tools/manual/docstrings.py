"""Reads docstrings and converts them to Markdown."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from itertools import pairwise
from pathlib import Path

from tests.tools.manual import ROOT

SECTIONS = ("Args:", "Returns:", "Raises:", "Yields:")
PAGE = re.compile(r"\bdocs/([\w/-]+\.md)(?:#([\w-]+))?")
"""How a docstring refers to the manual, such as `docs/privacy.md#secure-aggregation`."""


def definition(named: object) -> ast.AST:
    """The syntax tree of a top-level class or function. A decorator may have wrapped it in another file."""
    return _definitions(inspect.getfile(inspect.unwrap(named)))[named.__name__]


def attributes(cls: type) -> Iterator[tuple[ast.AnnAssign, str]]:
    """The annotated attributes that a class declares itself, each with the docstring below it, if any."""
    for statement, following in pairwise([*definition(cls).body, None]):
        if isinstance(statement, ast.AnnAssign):
            match following:
                case ast.Expr(value=ast.Constant(value=str(text))):
                    yield statement, inspect.cleandoc(text)
                case _:
                    yield statement, ""


def markdown(docstring: str | None) -> str:
    """Convert a docstring with Google-style sections and reStructuredText's `::` blocks."""
    blocks: list[str] = []
    is_code = False
    # An indented block continues across empty lines.
    for block in re.split(r"\n\n+(?! )|(?<=:)\n\n+", inspect.cleandoc(docstring or "")):
        head, _, body = block.partition("\n")
        text, _, indented = block.partition("\n\n")
        if is_code:
            blocks.append(code("python", block))
        elif head in SECTIONS:
            blocks += [f"**{head}**", _section(textwrap.dedent(body))]
        elif block.startswith(" "):
            blocks.append(code("text", block))
        else:
            blocks += [inline(text.removesuffix("::").removesuffix("Example")), indented and code("text", indented)]
        is_code = block.endswith("::")
    return "\n\n".join(filter(None, blocks))


def inline(text: str) -> str:
    """Link references to the manual, and escape what Markdown would take for HTML."""
    parts = re.split(r"(`[^`]*`)", text)
    return "".join(
        part if part.startswith("`") else PAGE.sub(_link, re.sub(r"<(?=\w)", "&lt;", part)) for part in parts
    )


def code(language: str, text: str) -> str:
    """A fenced code block."""
    return f"```{language}\n{textwrap.dedent(text).strip()}\n```"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table without its empty columns, or nothing if there are no rows."""
    cells = [[" ".join(inline(cell).split()).replace("|", "\\|") for cell in row] for row in rows]
    columns = [column for column in zip(head, *cells, strict=True) if any(column[1:])]
    lines = [f"| {' | '.join(row)} |" for row in zip(*columns, strict=True)]
    return "\n".join([lines[0], "|---" * len(columns) + "|", *lines[1:]]) if lines else ""


def anchor(heading: str) -> str:
    """The fragment that links to a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


@cache
def _definitions(path: str) -> dict[str, ast.AST]:
    return {getattr(statement, "name", ""): statement for statement in ast.parse(Path(path).read_text("utf-8")).body}


def _section(body: str) -> str:
    entries = [" ".join(entry.split()) for entry in re.split(r"\n(?! )", body)]
    named = [re.fullmatch(r"([\w*]+(?:, \w+)*): (.*)", entry) for entry in entries]
    if not all(named):
        return inline(" ".join(entries))
    return "\n".join(f"- `{entry[1]}`: {inline(entry[2])}" for entry in named)


def _link(reference: re.Match[str]) -> str:
    """A link whose text is the heading that it leads to."""
    page, fragment = reference.groups()
    if page.startswith("reference/"):
        # The page may not have been generated yet.
        return f"[the reference]({reference[0].removeprefix('docs/reference/')})"
    headings = re.findall(r"^#+ (.*)$", (ROOT / "docs" / page).read_text("utf-8"), re.MULTILINE)
    found = [heading for heading in headings if fragment in (None, anchor(heading))]
    if not found:
        raise LookupError(f"a docstring refers to {reference[0]}, but that page has no such heading")
    return f"[{found[0]}](../{reference[0].removeprefix('docs/')})"
