"""A report's figure as SVG: alone for a page, or with the title, facts and warnings as a file."""

from itertools import accumulate
from typing import Final, assert_never

from node.analytics.reports.format1.render.curves import draw_calibration, draw_survival
from node.analytics.reports.format1.render.drawing import (
    FONT,
    INK,
    LINE,
    MARGIN,
    MUTED,
    Drawing,
    line,
    paragraph,
    width_of,
    wrapped,
)
from node.analytics.reports.format1.render.forest import draw_forest
from node.analytics.reports.format1.render.histograms import draw_histograms
from node.analytics.reports.format1.render.markup import Markup, coordinate, join, tag
from node.analytics.reports.format1.report import Curves, Forest, Histograms, Report, Table

WIDTH_MIN: Final = 420
COLUMN_WIDTH_MAX: Final = 240
BOLD_WIDTH: Final = 1.1


def inline_svg(report: Report) -> Markup:
    """The figure alone."""
    return _document(report.title, _draw(report))


def as_svg(report: Report) -> str:
    """An SVG file. For a report without a figure, it shows the main table."""
    figure = _draw(report)
    width = max(figure.width, WIDTH_MIN)
    room = width - 2 * MARGIN
    title = wrapped(report.title, room * FONT / 14 / BOLD_WIDTH)
    notes = [*(f"{label}: {value}" for label, value in report.facts), *(f"Warning: {w}" for w in report.warnings)]
    lines = [each for note in notes for each in wrapped(note, room * FONT / 11)]
    top = MARGIN + LINE * len(title)
    content = join(
        paragraph(MARGIN, MARGIN, title, font_size=14, font_weight="bold"),
        tag("g", figure.content, transform=f"translate(0 {top})"),
        paragraph(MARGIN, top + figure.height, lines, font_size=11, fill=MUTED),
    )
    height = top + figure.height + LINE * len(lines) + MARGIN
    return _document(report.title, Drawing(width, height, content, " ".join([figure.description, *notes])))


def _draw(report: Report) -> Drawing:
    match report.figure:
        case None:
            return _draw_table(report.tables[0])
        case Forest() as forest:
            return draw_forest(forest)
        case Curves() as curves:
            return draw_survival(curves) if curves.style == "survival" else draw_calibration(curves)
        case Histograms() as histograms:
            return draw_histograms(histograms)
        case _:
            assert_never(report.figure)


def _document(title: str, drawing: Drawing) -> Markup:
    return tag(
        "svg",
        tag("title", title),
        tag("desc", drawing.description),
        tag("rect", width=drawing.width, height=drawing.height, fill="#fff"),
        drawing.content,
        xmlns="http://www.w3.org/2000/svg",
        role="img",
        width=drawing.width,
        height=drawing.height,
        viewBox=f"0 0 {coordinate(drawing.width)} {coordinate(drawing.height)}",
        font_family="Helvetica, Arial, sans-serif",
        font_size=FONT,
        fill=INK,
    )


def _draw_table(table: Table) -> Drawing:
    texts = [table.header, *([cell.text for cell in row] for row in table.rows)]
    rows = [[wrapped(each.strip(" "), COLUMN_WIDTH_MAX) for each in row] for row in texts]
    widths = (max(width_of(each) for lines in column for each in lines) for column in zip(*rows, strict=True))
    ends = list(accumulate((BOLD_WIDTH * width + 20 for width in widths), initial=float(MARGIN)))
    parts, top = [line((MARGIN, MARGIN), (ends[-1], MARGIN))], MARGIN + 3
    for index, (row, original) in enumerate(zip(rows, texts, strict=True)):
        weight = "normal" if index else "bold"
        parts.append(paragraph(MARGIN + 12 * original[0].startswith(" "), top, row[0], font_weight=weight))
        cells = zip(ends[2:], row[1:], strict=True)
        parts += [paragraph(end, top, lines, "end", font_weight=weight) for end, lines in cells]
        top += LINE * max(map(len, row)) + 5
        if index in (0, len(rows) - 1):
            parts.append(line((MARGIN, top - 2), (ends[-1], top - 2)))
    description = "Table. " + "; ".join(", ".join(row) for row in texts) + "."
    return Drawing(ends[-1] + MARGIN, top + MARGIN, join(*parts), description)
