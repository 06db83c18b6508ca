"""A report's figure as SVG: for a page, or as a file."""

from dataclasses import replace
from itertools import accumulate
from typing import Final, assert_never

from node.analytics.reports.inputs import LATEST_FORMAT
from node.analytics.reports.render.curves import draw_calibration, draw_steps
from node.analytics.reports.render.drawing import (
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
from node.analytics.reports.render.forest import draw_forest
from node.analytics.reports.render.histograms import draw_histograms
from node.analytics.reports.render.markup import Markup, coordinate, join, tag
from node.analytics.reports.render.panels import Panels, draw_panels
from node.analytics.reports.render.survival import SurvivalFigure, draw_survival
from node.analytics.reports.report import Curves, Forest, Histograms, Report, Table

WIDTH_MIN: Final = 420
COLUMN_WIDTH_MAX: Final = 240
BOLD_WIDTH: Final = 1.1


def inline_svg(report: Report, page_format: int) -> Markup:
    """The figure, for a page that has the notes."""
    return document(report.title, _draw(report, page_format))


def as_svg(report: Report) -> str:
    """An SVG file. Without a figure, it shows the main table with its notes.

    A figure has its notes only in the description, since a journal sets those as the caption.
    """
    drawing = _draw(report, LATEST_FORMAT)
    if report.figure is None:
        return document(report.title, _with_notes(drawing, report))
    facts = (f"{label}: {value}." for label, value in report.facts)
    warnings = (f"Warning: {warning}" for warning in report.warnings)
    description = " ".join([drawing.description, *facts, *warnings])
    return document(report.title, replace(drawing, description=description))


def _with_notes(figure: Drawing, report: Report) -> Drawing:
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
    return Drawing(width, height, content, " ".join([figure.description, *notes]))


def _draw(report: Report, page_format: int) -> Drawing:
    match report.figure:
        case None:
            return _draw_table(report.tables[0])
        case Panels() as panels:
            return draw_panels(panels)
        case SurvivalFigure() as survival:
            return draw_survival(survival)
        case Forest() as forest:
            return draw_forest(forest)
        case Curves() as curves:
            return draw_steps(curves) if curves.style == "survival" else draw_calibration(curves)
        case Histograms() as histograms:
            return draw_histograms(histograms, with_note=page_format < 4)
        case _:
            assert_never(report.figure)


def document(title: str, drawing: Drawing) -> Markup:
    """The `svg` element around a drawing."""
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
    parts = [line((MARGIN, MARGIN), (ends[-1], MARGIN))]
    top = MARGIN + 3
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
