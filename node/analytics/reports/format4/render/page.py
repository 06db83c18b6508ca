"""A report as HTML: format 1's layout, with this format's figures."""

from typing import Final

from node.analytics.reports.format1.render.markup import Markup, tag
from node.analytics.reports.format1.render.page import PAGE_STYLE, POLICY, STYLE, UNVERIFIABLE, _table, facts
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.render.svg import inline_svg

_META: Final = Markup(
    '\n<meta charset="utf-8">\n<meta name="viewport" content="width=device-width,initial-scale=1">\n'
    f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">\n'
)


def as_fragment(report: Report) -> Markup:
    """The report with its title and styles, for a notebook."""
    return tag("div", tag("style", Markup(STYLE)), tag("p", tag("strong", report.title)), body(report))


def as_page(report: Report, footer: Markup | None = None) -> str:
    """A complete page. Without a `footer` that holds a proof, it says that it cannot be verified."""
    head = tag("head", _META, tag("title", report.title), tag("style", Markup(PAGE_STYLE + STYLE)))
    main = tag("main", tag("h1", report.title), body(report))
    end = tag("footer", footer or tag("p", UNVERIFIABLE), class_="lepton-report")
    return "<!doctype html>\n" + tag("html", head, tag("body", main, end), lang="en")


def body(report: Report) -> Markup:
    """The report without its title. It has no inline styles, which the dashboard's content security policy forbids."""
    warnings = (tag("p", tag("strong", "Warning:"), " ", text, class_="warning") for text in report.warnings)
    tables = [_table(heading, table) for heading, table in report.shown_tables]
    figure = "" if report.figure is None else tag("figure", inline_svg(report))
    parts = (*warnings, *tables[:1], facts(*report.facts), figure, *tables[1:])
    return tag("div", *parts, class_="lepton-report", lang="en")
