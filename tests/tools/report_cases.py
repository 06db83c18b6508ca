"""Recorded results, with digests of their reports in every page format. See docs/internals/reports.md.

`python -m tests.tools.report_cases [CASES.jsonl]` adds those cases, and records the digests that are missing. It never
changes a recorded one.
"""

import hashlib
import json
import lzma
import sys
from dataclasses import asdict
from pathlib import Path

from node.analytics.errors import AnalyticsError
from node.analytics.reports.build import build_in_format
from node.analytics.reports.inputs import PAGE_FORMATS, read_analysis
from node.analytics.reports.private.envelope import with_remaining
from node.analytics.reports.render.page import as_page

RECORDED = Path(__file__).parents[1] / "unit" / "analytics" / "reports" / "recorded"
CASES = RECORDED / "cases.jsonl.xz"
"""Each line has a `name`, a `plan`, a `query`, its `result`, `incomplete`, and `k` if that is not the plan's."""
DIGESTS = RECORDED / "digests.txt"
"""Each line has a case's name, and its digest in each format."""
UNREADABLE = "-"
MALFORMED = "malformed"


def read_cases():
    return [json.loads(line) for line in lzma.decompress(CASES.read_bytes()).splitlines()]


def read_digests():
    return {name: digests for name, *digests in map(str.split, DIGESTS.read_text().splitlines())}


def render(case, page_format):
    """The report and its page, or None if the format cannot show the case."""
    if "k" in case and page_format < 4:
        return None  # A local result has no saved page.
    try:
        analysis = read_analysis(case["plan"], case["query"], case.get("k"), page_format=page_format)
    except ValueError:
        return None
    report = build_in_format(case["result"], analysis, case["incomplete"])
    if "private" in report.json:
        report = with_remaining(report, 1 - report.json["private"]["share"])
    return report, as_page(report, page_format=page_format)


def digest(case, page_format):
    """`PAGE/DATA`: of the page's bytes, and of the JSON and all tables, which hold more than the page shows."""
    try:
        rendered = render(case, page_format)
    except AnalyticsError:
        return MALFORMED
    if rendered is None:
        return UNREADABLE
    report, page = rendered
    data = json.dumps([report.json, [asdict(table) for table in report.tables]])
    rounded = json.dumps(json.loads(data, parse_float=_portable))
    return "/".join(hashlib.sha256(text.encode()).hexdigest()[:10] for text in (page, rounded))


def _portable(number):
    """Six digits, because the last ones depend on the CPU. The first rounding settles exact ties, such as 1/1024."""
    value = float(f"{float(number):.9e}")
    return "0" if abs(value) < 1e-7 else f"{value:.5e}"


def record(new_cases):
    cases = read_cases() + new_cases
    assert len({case["name"] for case in cases}) == len(cases), "Give each case a name of its own."
    recorded = read_digests()
    lines = []
    for case in cases:
        digests = recorded.get(case["name"], [])
        digests += [digest(case, page_format) for page_format in PAGE_FORMATS[len(digests) :]]
        lines.append(" ".join([case["name"], *digests]) + "\n")
    DIGESTS.write_text("".join(lines))
    if new_cases:
        CASES.write_bytes(lzma.compress("".join(json.dumps(case) + "\n" for case in cases).encode()))


if __name__ == "__main__":
    record([json.loads(line) for path in sys.argv[1:] for line in Path(path).read_text().splitlines()])
