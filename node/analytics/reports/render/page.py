"""A report as HTML: a fragment to embed, or a page that needs no other file and runs no script."""

from typing import Final

from node.analytics.reports.inputs import LATEST_FORMAT
from node.analytics.reports.render.markup import Markup, join, tag
from node.analytics.reports.render.svg import inline_svg
from node.analytics.reports.report import Report, Table

STYLE: Final = """
.lepton-report h2{margin:22px 0 4px;font-size:1.1em}
.lepton-report .scroll{max-width:100%;overflow-x:auto}
.lepton-report table{width:auto;min-width:50%;margin:10px 0;border-collapse:collapse;border-block:2px solid;
font-variant-numeric:tabular-nums}
.lepton-report th,.lepton-report td{padding:3px 10px;text-align:right;vertical-align:top;unicode-bidi:isolate}
.lepton-report td{white-space:nowrap}
.lepton-report thead th{border-bottom:1px solid;vertical-align:bottom}
.lepton-report tr>:first-child{text-align:left}
.lepton-report tbody th{min-width:9em;font-weight:400;white-space:pre-wrap;overflow-wrap:anywhere}
.lepton-report dl{display:grid;grid-template-columns:fit-content(40%) 1fr;gap:2px 16px;margin:14px 0}
.lepton-report dt,.lepton-report dd{float:none;width:auto;margin:0;padding:0;overflow-wrap:anywhere;overflow:clip}
.lepton-report dt{font-weight:600}
.lepton-report .warning{padding:6px 12px;border-left:4px solid #b45309;overflow-wrap:anywhere}
.lepton-report figure{margin:18px 0;break-inside:avoid}
.lepton-report svg{max-width:100%;height:auto}
"""
PAGE_STYLE: Final = """
html{color-scheme:light;background:#fff;color:#1c2530;font:14px/1.5 system-ui,"Segoe UI",Helvetica,Arial,sans-serif}
body{max-width:900px;margin:32px auto;padding:0 20px}
h1{margin:0 0 12px;font-size:22px;line-height:1.3;overflow-wrap:anywhere}
code{font:12px/1.5 ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace}
footer{margin-top:28px;border-top:1px solid #c5ccd4;font-size:12px}
tr,footer{break-inside:avoid}
@page{margin:16mm}
@media print{html{font-size:11px}body{margin:0;padding:0}.lepton-report .scroll{overflow:visible}}
"""
POLICY: Final = "default-src 'none'; style-src 'unsafe-inline'"
UNVERIFIABLE: Final = "This result is not verifiable: it was computed locally, and no ledger records it."


def as_fragment(report: Report) -> Markup:
    """The report with its title and styles, for a notebook."""
    return tag("div", tag("style", Markup(STYLE)), tag("p", tag("strong", report.title)), body(report))


def as_page(report: Report, footer: Markup | None = None, page_format: int = LATEST_FORMAT) -> str:
    """A complete page. Without a `footer` that holds a proof, it says that it cannot be verified."""
    head = tag(
        "head",
        Markup('\n<meta charset="utf-8">\n<meta name="viewport" content="width=device-width,initial-scale=1">\n'),
        Markup(f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">\n'),
        tag("title", report.title),
        tag("style", Markup(PAGE_STYLE + STYLE)),
    )
    main = tag("main", tag("h1", report.title), body(report, page_format))
    end = tag("footer", footer or tag("p", UNVERIFIABLE), class_="lepton-report")
    return "<!doctype html>\n" + tag("html", head, tag("body", main, end), lang="en")


def body(report: Report, page_format: int = LATEST_FORMAT) -> Markup:
    """The report without its title. It has no inline styles, which the dashboard's content security policy forbids."""
    warnings = (tag("p", tag("strong", "Warning:"), " ", text, class_="warning") for text in report.warnings)
    tables = [_table(heading, table) for heading, table in report.shown_tables]
    figure = "" if report.figure is None else tag("figure", inline_svg(report, page_format))
    parts = (*warnings, *tables[:1], facts(*report.facts), figure, *tables[1:])
    return tag("div", *parts, class_="lepton-report", lang="en")


def facts(*rows: tuple[str, str]) -> Markup:
    """A list of labelled values."""
    return tag("dl", *(join(tag("dt", label), tag("dd", value)) for label, value in rows))


def _table(title: str, table: Table) -> Markup:
    headings = (tag("th", heading, scope="col") if heading else tag("td") for heading in table.header)
    rows = (
        tag("tr", tag("th", name.text, scope="row"), *(tag("td", cell.text) for cell in cells))
        for name, *cells in table.rows
    )
    content = tag("table", tag("thead", tag("tr", *headings)), tag("tbody", *rows))
    return join(
        tag("h2", title) if title else "",
        tag("div", content, class_="scroll", tabindex="0", role="group", aria_label=table.title or "Result"),
    )
