"""Adds the test of proportional hazards to a Cox model's report."""

from dataclasses import replace

from scipy.special import chdtrc

from node.analytics.reports.format1.numbers import count_cell, number_cell, p_cell, text_cell
from node.analytics.reports.format1.report import Report, Table
from node.analytics.reports.format4.inputs import Result


def with_ph_test(report: Report, result: Result) -> Report:
    """The report with the test's table and JSON, if the result has the test."""
    if "ph_test" not in result:
        return report
    records = [
        {**each, "p": None if each["chi_square"] is None else float(chdtrc(each["df"], each["chi_square"]))}
        for each in result["ph_test"] or ()
    ]
    warnings = []
    if result["ph_test"] is None:
        warnings.append(
            "There is no test of proportional hazards, because it uses log(time), and an event is at time 0 or before. "
            "Add a constant to the times in a derived column, or exclude those rows with --where."
        )
    if singular := [each["term"] for each in records if each["p"] is None]:
        warnings.append(
            f"The test of proportional hazards is undefined for {', '.join(singular)}: the events are at too few "
            "times, a coefficient is infinite, or the columns are almost collinear."
        )
    rows = tuple(
        (text_cell(each["term"]), number_cell(each["chi_square"]), count_cell(each["df"]), p_cell(each["p"]))
        for each in records
    )
    table = Table("Test of proportional hazards, against log(time)", ("Term", "chi-square", "df", "p"), rows)
    return replace(
        report,
        tables=(*report.tables, table) if rows else report.tables,
        warnings=(*report.warnings, *warnings),
        json=report.json | {"ph_test": records},
    )
