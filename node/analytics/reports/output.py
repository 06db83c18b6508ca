"""Renders a report in the format that a file name asks for, and saves it."""

import json
from pathlib import Path
from typing import Final, Literal, TypeAlias, assert_never

from node.analytics.errors import AnalyticsError
from node.analytics.reports.render.page import as_fragment, as_page
from node.analytics.reports.render.svg import as_svg
from node.analytics.reports.render.text import as_text
from node.analytics.reports.report import Report
from node.base.atomic_files import atomic_write

__all__ = ["FORMATS", "Format", "as_fragment", "as_text", "format_of", "render", "save"]

Format: TypeAlias = Literal["csv", "xlsx", "svg", "html", "txt", "json"]

FORMATS: Final[tuple[Format, ...]] = ("csv", "xlsx", "svg", "html", "txt", "json")


def format_of(path: Path) -> Format:
    """The format of a file name. Raises `AnalyticsError`, so call it before running a query."""
    for known in FORMATS:
        if path.suffix.lower() == f".{known}":
            return known
    raise AnalyticsError(f"{path} has an unsupported extension: it must end in .{', .'.join(FORMATS)}")


def render(report: Report, kind: Format) -> bytes:
    """The content of a file. An HTML page from here says that it is not verifiable."""
    match kind:
        case "csv":
            from node.analytics.reports.render.delimited import as_csv

            return as_csv(report).encode()
        case "xlsx":
            from node.analytics.reports.render.excel import as_workbook

            return as_workbook(report)
        case "svg":
            return as_svg(report).encode()
        case "html":
            return as_page(report).encode()
        case "txt":
            return f"{as_text(report)}\n".encode()
        case "json":
            return f"{json.dumps(report.json, indent=2)}\n".encode()
        case _:
            assert_never(kind)


def save(report: Report, path: Path, *, page: str | None = None) -> None:
    """Write or replace a file. `page` is the verifiable page, for an HTML file. Raises `AnalyticsError`, `OSError`."""
    kind = format_of(path)
    content = page.encode() if kind == "html" and page is not None else render(report, kind)
    with atomic_write(path, mode=0o666) as file:
        file.write(content)
