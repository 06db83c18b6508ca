"""A report's figure as SVG. The image has no title or notes, since a journal sets those as the caption."""

from dataclasses import replace

from node.analytics.reports.format1.render import svg
from node.analytics.reports.format1.render.drawing import LINE, Drawing
from node.analytics.reports.format1.render.histograms import draw_histograms
from node.analytics.reports.format1.render.markup import Markup
from node.analytics.reports.format1.report import Histograms, Report
from node.analytics.reports.format4.render.forest import Panels, draw_panels
from node.analytics.reports.format4.render.survival import SurvivalFigure, draw_survival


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
        case Histograms() as histograms if any(None in bars.edges for bars in histograms.groups):
            # The last line of format 1's drawing is its note on unbounded bins.
            drawing = draw_histograms(histograms)
            return replace(
                drawing, height=drawing.height - LINE, content=Markup(drawing.content.rpartition("<text")[0])
            )
        case _:
            return svg._draw(report)
