"""Small tables and plans for the tests of a study's data."""

import csv
import io
from collections.abc import Mapping, Sequence
from typing import Any

from node.analytics.spec.plan import Plan, parse_plan
from node.tables import TableSource

NUMERIC = {"kind": "numeric"}


def source_of(content: bytes, kind: str = "csv") -> TableSource:
    return TableSource(f"rows.{kind}", kind, len(content), lambda: io.BytesIO(content))


def table(columns: Mapping[str, Sequence[object]]) -> TableSource:
    """A CSV file with these columns after a row number, so that no row is empty. None is an empty cell."""
    text = io.StringIO()
    rows = zip(*columns.values(), strict=True)
    csv.writer(text).writerows([["row_id", *columns], *([number, *row] for number, row in enumerate(rows))])
    return source_of(text.getvalue().encode())


def levels(*names: str, **fields: Any) -> dict[str, Any]:
    return {"kind": "categorical", "levels": names, **fields}


def plan_of(columns: Mapping[str, Any], **cohorts: Any) -> Plan:
    return parse_plan({"columns": columns, "cohorts": {"all": {}, **cohorts}})
