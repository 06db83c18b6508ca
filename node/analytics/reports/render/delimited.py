"""A report as one rectangular CSV table, which `read.csv` and `read_csv` load without options.

Comment lines would need options, so the facts and warnings are further columns, repeated in every row. Several tables
are stacked, and the column `Table` tells them apart.
"""

import csv
import io
import math
from collections import Counter
from collections.abc import Sequence

from node.analytics.reports.numbers import fixed
from node.analytics.reports.render.labels import visible
from node.analytics.reports.report import Report, Table
from node.base.csv_formulas import escape_formula


def as_csv(report: Report) -> str:
    """The values at full precision. A missing value is an empty field."""
    # Without its separators, a count such as 1,234 loads as a number.
    notes = [(label, text.replace(",", "") if _is_count(text) else text) for label, text in report.facts]
    notes += [("Warnings", " ".join(report.warnings))] if report.warnings else []
    names: dict[tuple[str, int], None] = {}
    records = []
    tables = [table for table in report.tables if not _is_matrix(table)]
    for table in tables:
        keys = _keys(table.header)
        names |= dict.fromkeys(keys)
        for row in table.rows:
            records.append((table.title, {key: _field(cell.value) for key, cell in zip(keys, row, strict=True)}))
    is_stacked = len(tables) > 1
    header = [*(["Table"] if is_stacked else []), *(name for name, _ in names), *(label for label, _ in notes)]
    lines = [[f"{name}.{repeat}" if repeat else name for name, repeat in _keys(header)]]
    for title, record in records or [("", {})]:
        values = (record.get(key, "") for key in names)
        lines.append([*([title] if is_stacked else []), *values, *(text for _, text in notes)])
    out = io.StringIO()
    writer = csv.writer(out, lineterminator="\n")
    for line in lines:
        writer.writerow(escape_formula(visible(text)) for text in line)
    return out.getvalue()


def _is_matrix(table: Table) -> bool:
    """A model's covariance matrix would add a row and a column for each coefficient."""
    return table.is_data and table.header[1:] == tuple(row[0].text for row in table.rows)


def _is_count(text: str) -> bool:
    return text.replace(",", "").isdecimal()


def _keys(names: Sequence[str]) -> list[tuple[str, int]]:
    """Each name with the number of its earlier occurrences: a level may be named like another heading."""
    seen: Counter[str] = Counter()
    keys = []
    for name in names:
        keys.append((name, seen[name]))
        seen[name] += 1
    return keys


def _field(value: float | str | None) -> str:
    if isinstance(value, float) and not math.isfinite(value):
        return "" if math.isnan(value) else fixed(value, 0)
    return "" if value is None else str(value)
