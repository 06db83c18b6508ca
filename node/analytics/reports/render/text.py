"""A report as plain text for a terminal."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from node.analytics.reports.render.labels import columns, visible, wrap
from node.analytics.reports.report import Report, Table

WIDTH: Final = 80
GAP: Final = 2
NAMES_WIDTH_MIN: Final = 20
"""Row names are not wrapped to less than this, to make a table fit."""


def as_text(report: Report, width: int = WIDTH) -> str:
    """The tables, facts and warnings, without a final newline. A table that is too wide continues below."""
    width = max(width, 2 * NAMES_WIDTH_MIN)
    blocks = [wrap(visible(report.title), width)]
    for heading, table in report.shown_tables:
        title = wrap(visible(heading), width) if heading else []
        first, *others = _blocks(table, width)
        blocks += [title + first, *others]
    blocks.append([line for label, value in report.facts for line in _hanging(f"{label}: {value}", width)])
    blocks.append([line for warning in report.warnings for line in _hanging(f"Warning: {warning}", width)])
    return "\n\n".join("\n".join(block) for block in blocks if block)


def _hanging(text: str, width: int) -> list[str]:
    first, *others = wrap(visible(text), width - GAP)
    return [first, *(" " * GAP + line for line in others)]


def _blocks(table: Table, width: int) -> Iterator[list[str]]:
    header = [visible(heading) for heading in table.header]
    rows = [[visible(cell.text) for cell in row] for row in table.rows]
    widths = _widths(header, rows, width)
    for shown in _split(widths, width):
        sizes = [widths[index] for index in shown]
        headings = [wrap(header[index], widths[index]) for index in shown]
        height = max(map(len, headings))
        lines = _lines([[""] * (height - len(heading)) + heading for heading in headings], sizes)
        lines.append((" " * GAP).join("-" * size for size in sizes))
        for row in rows if 1 in shown else _with_values(rows, shown[1:]):
            lines += _lines([_cell(row[index], widths[index], is_name=index == 0) for index in shown], sizes)
        yield lines


def _with_values(rows: Sequence[Sequence[str]], shown: Sequence[int]) -> list[Sequence[str]]:
    """The rows that have a value in these columns, and the headings of those that are indented."""
    kept: list[Sequence[str]] = []
    needs_heading = False
    for row in reversed(rows):
        is_indented = row[0].startswith(" ")
        if not shown or any(row[index] for index in shown) or (needs_heading and not is_indented):
            kept.append(row)
            needs_heading = is_indented
    return kept[::-1]


def _cell(text: str, width: int, *, is_name: bool) -> list[str]:
    if columns(text) <= width:
        return [text]
    return _hanging(text, width) if is_name else wrap(text, width)


def _widths(header: Sequence[str], rows: Sequence[Sequence[str]], width: int) -> list[int]:
    """Natural widths if they fit. Otherwise headings wrap, and then row names."""
    limit = width // 2 - GAP
    cells = [max([1, *(columns(row[index]) for row in rows)]) for index in range(len(header))]
    widths = [max(size, columns(heading)) for size, heading in zip(cells, header, strict=True)]

    def excess() -> int:
        return sum(widths) + GAP * (len(widths) - 1) - width

    for index in sorted(range(1, len(header)), key=lambda index: cells[index] - widths[index]):
        if excess() > 0:
            longest_word = max(map(columns, header[index].split(" ")))
            widths[index] = min(limit, max(cells[index], min(longest_word, NAMES_WIDTH_MIN)))
    if excess() > 0:
        fitting = widths[0] - excess()
        widths[0] = fitting if fitting >= NAMES_WIDTH_MIN else min(widths[0], limit)
    return widths


def _split(widths: Sequence[int], width: int) -> list[list[int]]:
    """The columns of each block. Every block repeats the row names."""
    blocks = [[0]]
    for index in range(1, len(widths)):
        if len(blocks[-1]) > 1 and sum(widths[each] + GAP for each in blocks[-1]) + widths[index] > width:
            blocks.append([0])
        blocks[-1].append(index)
    return blocks


def _lines(cells: Sequence[Sequence[str]], widths: Sequence[int]) -> list[str]:
    lines = []
    for name, *values in zip_longest(*cells, fillvalue=""):
        right = (" " * (GAP + size - columns(value)) + value for value, size in zip(values, widths[1:], strict=True))
        lines.append((name + " " * (widths[0] - columns(name)) + "".join(right)).rstrip(" "))
    return lines
