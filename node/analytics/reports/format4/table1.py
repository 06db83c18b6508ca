"""The report of Table 1, with the plan's labels, and with tests if the query asks for them."""

import math
from collections.abc import Iterator, Sequence
from itertools import combinations
from typing import Final

from node.analytics.reports.format1.descriptive import HIDDEN, collapse, count_or_hidden, hidden_note, merged_note
from node.analytics.reports.format1.inputs import SITE
from node.analytics.reports.format1.numbers import BLANK, count_cell, fixed, p_cell, text_cell
from node.analytics.reports.format1.remedies import listed, option
from node.analytics.reports.format1.report import Cell, Report, Table
from node.analytics.reports.format1.table1 import Entry, Row, _complete, _rows
from node.analytics.reports.format4.inputs import Analysis, Result

_RANK_TESTS: Final = ("wilcox.test", "kruskal.test")
_METHODS: Final = {
    "t.test": "Welch's t-test for means",
    "oneway.test": "Welch's one-way ANOVA for means",
    "wilcox.test": "Wilcoxon rank-sum test beside medians (normal approximation with continuity correction)",
    "kruskal.test": "Kruskal-Wallis test beside medians",
    "chisq.test": "chi-square test for counts (with Yates' correction for 2 x 2 tables)",
}


def report(result: Result, analysis: Analysis) -> Report:
    """A column for the whole cohort, one for each group, the SMD between the groups, and the p-values."""
    groups, by = result["groups"], result["by"] and analysis.plan.label(result["by"])
    variables = [_with_smd(variable) for variable in result["variables"]]
    tests = [test | {"p": _p(test)} for test in result.get("tests", ())]
    header = ("Characteristic", "Overall", *(f"{by} = {group['name']}" for group in groups), "SMD", "p")
    sizes = (count_or_hidden(group["rows"]) for group in groups)
    rows = [(text_cell("n"), count_cell(result["rows"]), *sizes, BLANK, BLANK)]
    for variable in variables:
        rows += _labelled_rows(variable, [test for test in tests if test["variable"] == variable["name"]], analysis)
    width = len(header) - (2 if len(groups) < 2 else "tests" not in result)
    title = "Table 1" + ("" if by is None else f" by {by}")
    table = Table(title, header[:width], tuple(row[:width] for row in rows))
    json = {**result, "variables": variables} | ({"tests": tests} if "tests" in result else {})
    return Report(title, (table,), tuple(_facts(json, analysis)), tuple(_warnings(json, table, analysis)), json=json)


def _with_smd(variable: Entry) -> Entry:
    """Add the percentages and the SMD, which an exact study's result has already if it depends on hidden counts."""
    completed = _complete(variable)
    if "smd" in variable:
        completed.pop("smd_min", None)
        return completed | {"smd": variable["smd"]}
    if _lacks_overlap(variable):
        completed.pop("smd_min", None)
        return completed | {"smd": None, "smd_infinite": True}
    return completed


def _lacks_overlap(variable: Entry) -> bool:
    """Whether two groups have no value in common, and no spread that could scale their difference."""
    groups = variable["groups"]
    if variable["type"] == "numeric":
        return len({group["mean"] for group in groups if group["sd"] == 0}) > 1
    if not all(group["n"] for group in groups):
        return False
    levels = [list(level) for level in zip(*(group["counts"] for group in groups), strict=True)]
    counts = collapse(levels, [group["n"] for group in groups])
    return any(not any(level[a] and level[b] for level in counts) for a, b in combinations(range(len(groups)), 2))


def _labelled_rows(variable: Entry, tests: Sequence[Entry], analysis: Analysis) -> list[Row]:
    name, entries = variable["name"], [variable["overall"], *variable["groups"]]
    if not analysis.is_guarded:
        # The only counts that a group of hidden size shows are zeros.
        entries = [entry | {"n": 1} if entry["n"] is None else entry for entry in entries]
    (heading, *cells, smd), *others = _rows(variable | {"overall": entries[0], "groups": entries[1:]}, analysis)
    heading = text_cell(analysis.plan.label(name) + heading.text.removeprefix(name))
    if variable.get("smd_infinite"):
        smd = Cell(math.inf, fixed(math.inf, 0))
    p = {test["method"] in _RANK_TESTS: test["p"] for test in tests}
    last = [HIDDEN if _is_withheld(variable, analysis) else p_cell(p.get(False)), *[BLANK] * len(others)]
    if variable["type"] == "numeric" and not analysis.is_guarded:
        last[1] = p_cell(p.get(True))
    return [(*row, cell) for row, cell in zip([(heading, *cells, smd), *others], last, strict=True)]


def _is_withheld(variable: Entry, analysis: Analysis) -> bool:
    """Whether a guarded study hides a number that the variable's test needs."""
    return analysis.is_guarded and any(
        group["n"] is None or None in group.get("counts", [group.get("mean")] if group["n"] else [])
        for group in variable["groups"]
    )


def _p(test: Entry) -> float:
    from scipy import special  # slow to import

    match test["method"]:
        case "t.test":
            p = 2 * special.stdtr(test["df"], -abs(test["statistic"]))
        case "oneway.test":
            p = special.fdtrc(test["df"], test["df_denominator"], test["statistic"])
        case "wilcox.test":
            p = 2 * special.ndtr(-abs(test["z"]))
        case _:
            p = special.chdtrc(test["df"], test["statistic"])
    return float(p)


def _facts(result: Result, analysis: Analysis) -> Iterator[tuple[str, str]]:
    groups = len(result["groups"])
    if any(variable["type"] == "categorical" and variable["overall"]["missing"] for variable in result["variables"]):
        yield "Percentages", "of the rows with a value"
    if groups > 1:
        yield "SMD definition", "standardized mean difference" + ", averaged over pairs of groups" * (groups > 2)
    if methods := {test["method"] for test in result.get("tests", ())}:
        texts = [text for method, text in _METHODS.items() if method in methods]
        if analysis.is_guarded and methods != {"chisq.test"}:
            texts.append("rank tests need an exact study, because they show the pooled values")
        yield "Tests", "; ".join(texts)


def _warnings(result: Result, table: Table, analysis: Analysis) -> Iterator[str]:
    variables, k = result["variables"], analysis.k
    if any(item.get("merged") for item in (*result["groups"], *variables)):
        yield merged_note(analysis, "Levels joined by +") + " The tests use the merged levels." * ("tests" in result)
    if any(HIDDEN.text in cell.text for row in table.rows for cell in row[1:]):
        yield (
            hidden_note(analysis)
            if analysis.is_guarded
            else f"* Hidden, because it is below {k} or would reveal such a count. SMDs and tests use all counts."
        )
    for variable in variables if analysis.is_guarded and result["by"] != SITE else ():
        name, groups = variable["name"], variable["groups"]
        if groups and variable["overall"]["missing"] and all(group["n"] is None for group in groups):
            yield (
                f"{name} is not shown by group, which could reveal the groups of a few rows with or without a value. "
                f"To drop them, run `lepton study amend`, and approve with {option('--drop-incomplete', name)}. Every "
                f"later query then loses those rows, and each site that has any may exclude {k} or more complete rows "
                "too. An exact study loses none: `lepton study amend --disclosure exact`."
            )
    if any(variable.get("smd_min") is not None for variable in variables):
        yield "An SMD with > is a lower bound: it treats the suppressed levels as one."
    if names := [variable["name"] for variable in variables if variable.get("smd_infinite")]:
        yield f"The SMD is infinite for {listed(names)}: two groups have no value in common."
    if names := [test["variable"] for test in result.get("tests", ()) if test.get("sparse")]:
        yield f"An expected count is below 5 for {listed(names)}, so chi-square may be inaccurate. Combine rare levels."
    if "tests" in result and len(result["groups"]) < 2:
        yield "There are no tests: they need at least two groups with rows."
