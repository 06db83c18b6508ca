"""A report's figure as SVG. The image has no title or notes, since a journal sets those as the caption."""

import re
from dataclasses import replace
from typing import Final

from node.analytics.reports.format1.render import svg
from node.analytics.reports.format1.render.drawing import LINE, Drawing, text
from node.analytics.reports.format1.render.histograms import _bins, draw_histograms
from node.analytics.reports.format1.render.markup import Markup, join
from node.analytics.reports.format1.report import Histograms, Report
from node.analytics.reports.format4.render.forest import Panels, draw_panels
from node.analytics.reports.format4.render.survival import SurvivalFigure, draw_survival

HIDDEN: Final = -1
"""Stands for a histogram's hidden count."""


def inline_svg(report: Report) -> Markup:
    """The figure, for a page that has the notes."""
    return svg._document(report.title, _draw(report))


def as_svg(report: Report) -> str:
    """An SVG file, whose description has the notes. Without a figure, it shows the main table with its notes."""
    if report.figure is None:
        return svg.as_svg(report)
    drawing = _draw(report)
    notes = [*(f"{label}: {value}." for label, value in report.facts), *(f"Warning: {w}" for w in report.warnings)]
    return svg._document(report.title, replace(drawing, description=" ".join([drawing.description, *notes])))


def _draw(report: Report) -> Drawing:
    match report.figure:
        case SurvivalFigure() as curves:
            return draw_survival(curves)
        case Panels() as panels:
            return draw_panels(panels)
        case Histograms() as histograms:
            return _draw_histograms(histograms)
        case _:
            return svg._draw(report)


def _draw_histograms(figure: Histograms) -> Drawing:
    """Format 1's drawing, with * in place of a hidden bar, and without its last line, a note on unbounded bins."""
    shown = tuple(replace(bars, counts=tuple(max(count, 0) for count in bars.counts)) for bars in figure.groups)
    drawing, bins = draw_histograms(replace(figure, groups=shown)), [_bins(bars, 1) for bars in figure.groups]
    if any(None in bars.edges for bars in figure.groups):
        drawing = replace(drawing, height=drawing.height - LINE, content=Markup(drawing.content.rpartition("<text")[0]))
    places = re.findall(r'<rect x="(.*?)" y="(.*?)" width="(.*?)"', drawing.content)
    marks = (
        text(float(x) + float(width) / 2, float(y) - 7, "*", "middle")
        for each, (x, y, width) in zip((each for group in bins for each in group), places, strict=True)
        if each.rows == HIDDEN
    )
    description = re.sub(rf": {HIDDEN}(?=;|\.( |$))", ": hidden", draw_histograms(figure).description)
    return replace(drawing, content=join(drawing.content, *marks), description=description)
