"""A report's figure as SVG."""

from node.analytics.reports.render.markup import Markup, tag
from node.analytics.reports.report import Report


def as_svg(report: Report) -> str:
    """An SVG file."""
    return inline_svg(report)


def inline_svg(report: Report) -> Markup:
    """The figure alone, for a page."""
    return tag("svg", tag("title", report.title), xmlns="http://www.w3.org/2000/svg")
