"""The report of a private contingency table."""

import math

import numpy as np

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.numbers import text_cell
from node.analytics.reports.private import estimates
from node.analytics.reports.private.estimates import noisy_count_cell, whole
from node.analytics.reports.private.noise import noise_fact, noise_warnings
from node.analytics.reports.report import Report, Table


def report(result: Result, analysis: Analysis) -> Report:
    """The noisy counts, each row's percentages, and the test of independence."""
    counts = np.array(result["counts"], np.float64)
    sd = result["noise_sd"]
    height, width = counts.shape
    names = [text_cell(level) for level in (*result["row_levels"], "Total")]
    lines = [*counts.tolist(), list(map(math.fsum, counts.T))]
    noise = sd * sd * np.eye(width)
    sds = [*[sd] * height, sd * math.sqrt(height)]
    rows = tuple(
        (name, *(noisy_count_cell(count, own) for count in line), noisy_count_cell(math.fsum(line), own * width**0.5))
        for name, line, own in zip(names, lines, sds, strict=True)
    )
    shares = [estimates.proportions(line, noise) for line in counts]
    percentages = tuple((name, *(x.percent_cell() for x in line)) for name, line in zip(names, shares, strict=False))
    title = f"{result['row']} by {result['column']}"
    header = (result["row"], *(f"{result['column']} = {level}" for level in result["column_levels"]))
    tables = (Table(title, (*header, "Total"), rows), Table("Percentages of each row (95% CI)", header, percentages))

    test = estimates.compare_proportions(counts, noise)
    every = [each for line in shares for each in line]
    facts = [*estimates.count_facts(analysis), noise_fact(each.noise_share for each in every)]
    warnings = list(noise_warnings(each.noise_share for each in every))
    if any(each.value is None for each in every):
        warnings.append(estimates.TOO_NOISY_NOTE)
    if test is None:
        warnings.append("There is no test: it needs two rows and two columns whose totals show through the noise.")
    else:
        facts.insert(0, ("Chi-square", f"{estimates.chi_square_text(test)}, no continuity correction"))
        facts.append(estimates.P_VALUE_FACT)
        if test["df"] < (height - 1) * (width - 1):
            warnings.append("The test leaves out the rows and columns whose totals don't show through the noise.")
        if test["sparse"]:
            warnings.append("An expected count is below 5, so chi-square may be inaccurate. Combine levels.")
    json = {key: result[key] for key in ("row", "column", "row_levels", "column_levels")} | {
        "counts": [list(map(whole, line)) for line in lines[:-1]],
        "row_totals": [whole(math.fsum(line)) for line in lines[:-1]],
        "column_totals": list(map(whole, lines[-1])),
        "noisy_counts": result["counts"],
        "noise_std_error": sd,
        "row_proportions": [[each.json() for each in line] for line in shares],
        "chi_square": test,
    }
    return Report(f"Crosstab of {title}", tables, tuple(facts), tuple(warnings), json=json)
