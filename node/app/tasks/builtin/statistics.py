"""Statistics over several organisations' data: counts, means, quantiles, histograms and missing values.

    program = "statistics"
    data = ["cleveland/patients", "budapest/patients"]
    config = { columns = ["age", "sex"] }       # default: all

No rows leave a member. Each reports a histogram per column, with at least five rows in each bin and counts rounded to
five. Means and quantiles are estimated from the histograms of all members. Infinities and magnitudes above
1e290 are counted separately.
"""

import math
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.app.tasks.builtin.inputs import COUNT_STEP, rounded_count, table_in
from node.tables import file_source, open_rows, plain, typed, with_types

MAX_SUBDIVISIONS = 256
"""No bin is narrower than about 1/256 of the range that holds the central 90% of a member's rows."""
HISTOGRAM_BINS = 20
CATEGORIES_MAX = 100
QUANTILES = (0.05, 0.25, 0.5, 0.75, 0.95)
VALUE_MAX = 1e290
"""Larger magnitudes are counted as `out_of_range` and left out, so that sums over all rows don't overflow."""
EXCLUDED = ("infinite", "out_of_range")
"""The counts of values that are in no bin."""
NUMBER = r"^[+-]?(inf|infinity|(0|[1-9][0-9]*)([.][0-9]*)?(e[+-]?[0-9]+)?)$"


def run(item: Any, data: str | None, config: dict[str, Any]) -> dict[str, Any]:
    """One member's rounded counts and histograms."""
    rows = open_rows(file_source(table_in(data, config)), columns=config.get("columns", ()), only="columns" in config)
    table = with_types(pa.Table.from_batches([batch.cells for batch in rows.batches]), rows.types)
    columns = {name: _column(table[name], is_verified=not data) for name in table.column_names}
    return {"rows": rounded_count(len(table)), "columns": columns}


def combine(results: list[dict[str, Any]], config: dict[str, Any]) -> dict[str, Any]:
    """Merge the statistics of all members."""
    names = dict.fromkeys(name for result in results for name in result["columns"])
    columns = {
        name: _merge([_scaled(result["columns"].get(name, {}), result["rows"]) for result in results]) for name in names
    }
    for name, column in columns.items():
        rows = sum(result["rows"] for result in results if name in result["columns"])
        column["missing_rate"] = column["missing"] / rows if rows else None
    return {"members": len(results), "rows": sum(result["rows"] for result in results), "columns": columns}


def _column(cells: Any, *, is_verified: bool = False) -> dict[str, Any]:
    cells = plain(cells.combine_chunks())
    # Arrow's own cast of a decimal is often off by one bit, which moves a value on an edge to another bin. Results on
    # a task's files keep that cast: the owner verifies them, and would blame a lender that runs another release.
    if pa.types.is_decimal(cells.type) and not is_verified:
        cells = typed("number", cells)[0]
    summary: dict[str, Any] = {"missing": rounded_count(cells.null_count)}
    cells = cells.drop_null()
    has_categories = pa.types.is_string(cells.type) or pa.types.is_boolean(cells.type)
    if _is_numeric(cells):
        values = cells.cast(pa.float64(), safe=False).to_numpy(zero_copy_only=False)
        finite = values[np.isfinite(values)]
        in_range = np.sort(finite[np.abs(finite) <= VALUE_MAX])
        summary["infinite"] = rounded_count(len(values) - len(finite))
        if out_of_range := rounded_count(len(finite) - len(in_range)):
            summary["out_of_range"] = out_of_range
        summary["bins"] = _bins(in_range, is_whole=pa.types.is_integer(cells.type))
        # Infinities make the reader keep a numeric column as text, but they don't make it categorical.
        has_categories = has_categories and len(finite) == len(values)
    if has_categories:
        summary["categories"] = _categories(cells)
    return summary


def _is_numeric(cells: Any) -> bool:
    if pa.types.is_string(cells.type):
        # The reader keeps a column as text if it has an infinity, or an integer of 19 digits.
        return bool(pc.all(pc.match_substring_regex(cells, NUMBER, ignore_case=True)).as_py())
    return bool(pa.types.is_floating(cells.type) or pa.types.is_integer(cells.type) or pa.types.is_decimal(cells.type))


def _categories(cells: Any) -> dict[str, int]:
    """Sorted by rounded count and name, so that the order reveals neither exact counts nor which row comes first."""
    counts = {
        entry["values"]: rounded_count(entry["counts"])
        for entry in pc.value_counts(cells.cast(pa.string())).to_pylist()
    }
    common = sorted((name for name in counts if counts[name]), key=lambda name: (-counts[name], name))
    return {name: counts[name] for name in common[:CATEGORIES_MAX]}


def _bins(values: Any, *, is_whole: bool) -> list[list[float]]:
    """(low, high, count) for each bin of sorted, in-range values. With `is_whole`, edges lie between integers."""
    if len(values) < COUNT_STEP:
        return []
    narrowest = 1.0 if is_whole else 2.0**-30
    # The outermost rows must not affect any edge, or the bins would reveal the size of an outlier.
    outer = max(COUNT_STEP - 1, len(values) // 20)
    inner = values[outer:-outer]
    if len(inner) < COUNT_STEP:
        # Too few rows for a spread: report only the median's order of magnitude.
        median = float(np.median(values))
        width = max(_power_of_two(max(abs(median), narrowest)) / 2, narrowest)
        start = math.floor(median / width) * width
        bins = [[start, start + width, rounded_count(len(values))]]
    else:
        low, high = float(inner[0]), float(inner[-1])
        # Narrower bins would have the same float as both edges.
        resolution = 4 * math.ulp(max(abs(low), abs(high)))
        width = _power_of_two(max(high - low, narrowest, resolution))
        start = math.floor(low / width) * width
        bins = _bisect(values, start, start + 2 * width, max(1.0 if is_whole else width / MAX_SUBDIVISIONS, resolution))
    return [[first - 0.5, end - 0.5, count] for first, end, count in bins] if is_whole else bins


def _power_of_two(least: float) -> float:
    return 2.0 ** math.ceil(math.log2(least))


def _bisect(values: Any, low: float, high: float, finest: float) -> list[list[float]]:
    """Bisect a bin recursively. If one half has too few rows, they are counted in the other half."""
    if high - low <= finest or len(values) < 2 * COUNT_STEP:
        return [[low, high, rounded_count(len(values))]]
    middle = (low + high) / 2
    left, right = np.split(values, [np.searchsorted(values, middle)])
    if len(left) < COUNT_STEP:
        return _bisect(np.maximum(values, middle), middle, high, finest)
    if len(right) < COUNT_STEP:
        return _bisect(np.minimum(values, np.nextafter(middle, low)), low, middle, finest)
    return _bisect(left, low, middle, finest) + _bisect(right, middle, high, finest)


def _scaled(column: dict[str, Any], rows: int) -> dict[str, Any]:
    """Scale one member's bin counts to sum to its number of binned values. Rounding many small bins biases the sum."""
    if not (bins := column.get("bins")):
        return column
    excluded = column["missing"] + sum(column.get(key, 0) for key in EXCLUDED)
    factor = max(COUNT_STEP, rows - excluded) / sum(count for _, _, count in bins)
    return {**column, "bins": [[low, high, count * factor] for low, high, count in bins]}


def _merge(parts: list[dict[str, Any]]) -> dict[str, Any]:
    """Merge one column's statistics from all members."""
    merged: dict[str, Any] = {"missing": sum(part.get("missing", 0) for part in parts)}
    for key in EXCLUDED:
        if any(key in part for part in parts):
            merged[key] = sum(part.get(key, 0) for part in parts)
    categories: dict[str, int] = {}
    for part in parts:
        for name, count in part.get("categories", {}).items():
            categories[name] = categories.get(name, 0) + count
    if categories:
        merged["categories"] = dict(sorted(categories.items(), key=lambda entry: -entry[1]))
    bins = [entry for part in parts for entry in part.get("bins", [])]
    if not bins:
        return merged
    count = sum(entry[2] for entry in bins)
    edges = sorted({edge for low, high, _ in bins for edge in (low, high)})
    # Assume a uniform distribution within each bin.
    cumulative = [
        sum(rows * min(1.0, max(0.0, (edge - low) / (high - low))) for low, high, rows in bins) for edge in edges
    ]
    output_edges = np.linspace(edges[0], edges[-1], HISTOGRAM_BINS + 1)
    counts = np.diff(np.interp(output_edges, edges, cumulative))
    return {
        **merged,
        "values": round(count),
        "mean": sum((low + high) / 2 * rows for low, high, rows in bins) / count,
        "quantiles": {str(q): float(np.interp(q * count, cumulative, edges)) for q in QUANTILES},
        "histogram": {"edges": output_edges.round(6).tolist(), "counts": counts.round(1).tolist()},
    }
