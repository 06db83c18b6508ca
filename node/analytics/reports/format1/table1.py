"""The report of a Table 1. Percentages and SMDs follow from the printed numbers, so they reveal no hidden one."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from node.analytics.reports.format1.descriptive import HIDDEN, collapse, count_or_hidden, hidden_note, merged_note
from node.analytics.reports.format1.inputs import SITE, Analysis, Result
from node.analytics.reports.format1.numbers import BLANK, MISSING, count_cell, fixed, number, percent, plain, text_cell
from node.analytics.reports.format1.remedies import option
from node.analytics.reports.format1.report import Cell, Report, Table
from node.analytics.reports.format1.smd import categorical_smd, numeric_smd

Entry = dict[str, Any]
Row = tuple[Cell, ...]
_DIGITS_MAX: Final = 10


def report(result: Result, analysis: Analysis) -> Report:
    """A column for the whole cohort, one for each group, and the SMD between the groups."""
    by, groups = result["by"], result["groups"]
    variables = [_complete(variable) for variable in result["variables"]]
    header = ("Characteristic", "Overall", *(f"{by} = {group['name']}" for group in groups), "SMD")
    rows = [(text_cell("n"), count_cell(result["rows"]), *(count_cell(group["rows"]) for group in groups), BLANK)]
    for variable in variables:
        rows += _rows(variable, analysis)
    width = len(header) - (len(groups) < 2)
    title = "Table 1" + ("" if by is None else f" by {by}")
    table = Table(title, header[:width], tuple(row[:width] for row in rows))
    facts = []
    if any(variable["type"] == "categorical" and variable["overall"]["missing"] for variable in variables):
        facts.append(("Percentages", "of the rows with a value"))
    if len(groups) > 1:
        facts.append(
            ("SMD definition", "standardized mean difference" + (", averaged over pairs of groups" * (len(groups) > 2)))
        )
    warnings = tuple(_warnings(result, variables, table, analysis))
    return Report(title, (table,), tuple(facts), warnings, json={**result, "variables": variables})


def _complete(variable: Entry) -> Entry:
    """Add the SMD, and the percentages of a categorical variable."""
    groups = variable["groups"]
    if variable["type"] == "numeric":
        is_known = all(group["sd"] is not None for group in groups)
        return {
            **variable,
            "smd": numeric_smd([(group["mean"], group["sd"]) for group in groups]) if is_known else None,
        }

    def with_percentages(entry: Entry) -> Entry:
        shares = [None if count is None or not entry["n"] else 100 * count / entry["n"] for count in entry["counts"]]
        return {**entry, "percentages": shares}

    smd = None
    if all(group["n"] for group in groups):
        levels = [list(level) for level in zip(*(group["counts"] for group in groups), strict=True)]
        smd = categorical_smd(list(zip(*collapse(levels, [group["n"] for group in groups]), strict=True)))
    # Treating the hidden levels as one can only lower the SMD.
    smds = {"smd": None, "smd_min": smd} if any(None in group["counts"] for group in groups) else {"smd": smd}
    overall = with_percentages(variable["overall"])
    return {**variable, "overall": overall, "groups": list(map(with_percentages, groups)), **smds}


def _smd(variable: Entry) -> Cell:
    if variable.get("smd_min") is not None:
        return text_cell(f">{fixed(variable['smd_min'], 3)}")
    if "smd_min" in variable or any(group["n"] != 0 and group.get("mean", 0) is None for group in variable["groups"]):
        return HIDDEN
    return Cell(variable["smd"], fixed(variable["smd"], 3))


def _rows(variable: Entry, analysis: Analysis) -> Iterator[Row]:
    name, entries = variable["name"], [variable["overall"], *variable["groups"]]
    smd = _smd(variable)

    def row(label: str, cell: Callable[[Entry], Cell], last: Cell = BLANK) -> Row:
        return (text_cell(label), *(Cell(None, MISSING) if entry["n"] == 0 else cell(entry) for entry in entries), last)

    if variable["type"] == "numeric":
        digits = _digits(variable["overall"])
        yield row(f"{name}, mean (SD)", lambda entry: _mean(entry, digits), smd)
        is_exact = analysis.plan.columns[name].resolution is not None
        yield row("  median [Q1, Q3]", lambda entry: _median(entry, plain if is_exact else lambda x: number(x, digits)))
    else:
        yield (text_cell(f"{name}, n (%)"), *(BLANK for _ in entries), smd)
        for at, level in enumerate(variable["levels"]):
            yield row(f"  {level}", partial(_level, at))
    if variable["overall"]["missing"] != 0:
        yield (text_cell("  missing"), *(count_or_hidden(entry["missing"]) for entry in entries), BLANK)


def _digits(overall: Entry) -> int:
    """Three significant digits, or more if the mean is large next to the SD."""
    digits = 3
    while overall["sd"] and digits < _DIGITS_MAX and abs(overall["mean"]) > overall["sd"] * 10 ** (digits - 1):
        digits += 1
    return digits


def _mean(entry: Entry, digits: int) -> Cell:
    if entry["mean"] is None:
        return HIDDEN
    mean = number(entry["mean"], digits)
    decimals = len(mean.partition(".")[2])
    is_aligned = "e" not in mean and entry["sd"] is not None and abs(entry["mean"]) * 10 >= entry["sd"] >= 10**-decimals
    return text_cell(f"{mean} ({fixed(entry['sd'], decimals) if is_aligned else number(entry['sd'])})")


def _median(entry: Entry, text: Callable[[float], str]) -> Cell:
    if entry["median"] is None:
        return HIDDEN
    return text_cell(
        "{} [{}, {}]".format(
            *(HIDDEN.text if entry[key] is None else text(entry[key]) for key in ("median", "q1", "q3"))
        )
    )


def _level(at: int, entry: Entry) -> Cell:
    count, rows = entry["counts"][at], entry["n"]
    return HIDDEN if count is None else text_cell(f"{count:,} ({percent(count / rows)})")


def _warnings(result: Result, variables: list[Entry], table: Table, analysis: Analysis) -> Iterator[str]:
    if any(item.get("merged") for item in (*result["groups"], *variables)):
        yield merged_note(analysis, "Levels joined by +")
    if any(HIDDEN.text in cell.text for row in table.rows for cell in row[1:]):
        yield hidden_note(analysis)
    for variable in variables:
        name, groups, missing = variable["name"], variable["groups"], variable["overall"]["missing"]
        if groups and missing and all(group["n"] is None for group in groups) and result["by"] != SITE:
            yield (
                f"{name} is not shown by group, which could reveal the groups of a few rows with or without a "
                f"value. To drop them, run `lepton study amend`, and approve with {option('--drop-incomplete', name)}."
            )
    if any(variable.get("smd_min") is not None for variable in variables):
        yield "An SMD with > is a lower bound: it treats the suppressed levels as one."
