"""The report of a contingency table."""

from scipy.special import chdtrc

from node.analytics.reports.format1 import crosstab
from node.analytics.reports.format1.descriptive import count_or_hidden
from node.analytics.reports.format1.numbers import count_cell, text_cell
from node.analytics.reports.format1.report import Report, Table
from node.analytics.reports.format4.inputs import Analysis, Result


def report(result: Result, analysis: Analysis) -> Report:
    """The counts and the tests of independence. If an exact study hides cells, its result has the tests."""
    if "chi_square" not in result:
        return crosstab.report(result, analysis)
    rows = [
        (text_cell(level), *map(count_or_hidden, (*row, total)))
        for level, row, total in zip(result["row_levels"], result["counts"], result["row_totals"], strict=True)
    ]
    rows.append((text_cell("Total"), *map(count_or_hidden, result["column_totals"]), count_cell(result["rows"])))
    title = f"{result['row']} by {result['column']}"
    header = (result["row"], *(f"{result['column']} = {level}" for level in result["column_levels"]), "Total")
    warnings = [f"* Hidden, because it is below {analysis.k} or would reveal such a count. The tests use every count."]
    if (test := result["chi_square"]) is None:
        warnings.append("There is no test: it needs at least two rows and two columns.")
    else:
        test = test | {"p": float(chdtrc(test["df"], test["statistic"]))}
        if test["expected_min"] < (least := crosstab.EXPECTED_MIN):
            advice = "Use Fisher's test." if result["fisher"] else "Combine levels."
            warnings.append(f"An expected count is below {least}, so chi-square may be inaccurate. {advice}")
    facts, json = (
        crosstab._facts(test, result["fisher"]),
        {**result, "chi_square": test, "tests_merge_suppressed": False},
    )
    return Report(f"Crosstab of {title}", (Table(title, header, tuple(rows)),), facts, tuple(warnings), json=json)
