"""Builds the report of any result, with the facts that all reports state."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from importlib import import_module
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.reports.format1.build import ENVELOPE, MALFORMED, _describe_cohort, _exclusions
from node.analytics.reports.format1.descriptive import count_or_hidden
from node.analytics.reports.format1.report import Report
from node.analytics.reports.format4.definitions import definitions, spline_warnings
from node.analytics.reports.format4.inputs import Analysis, Result, Validate
from node.analytics.reports.format4.private import envelope as privacy

_ADDED: Final = ("exclusions", "has_empty_site", "empty_sites")
"""The keys of any kind that only some results have."""
_REASONS: Final = {
    "dropped": "dropped by their owners",
    "missing": "with {} missing",
    "condition": "not meeting {}",
    "uninformative": "at sites without events, or with only events",
}
_TRIMMED_OR_MERGED: Final = ("which would otherwise isolate fewer than", "were merged by rule cell-size")
REMEDY: Final = (
    "An exact study neither trims nor merges. If the data owners agree, run: lepton study amend --disclosure exact"
)


def build_report(result: Result, analysis: Analysis, incomplete: Collection[str]) -> Report:
    """The report of a query's result. Raises `AnalyticsError` if the result is malformed."""
    # Only some kinds need scipy, which is slow to import.
    module = import_module(f"{__package__}{'.private' if analysis.is_private else ''}.{analysis.query.kind}")
    try:
        report: Report = module.report(result, _with_open_levels(result, analysis))
        if analysis.is_private:
            return _with_privacy(report, result, analysis)
        facts = (
            ("Rows used", f"{result['rows']:,}"),
            ("Rows excluded", _describe_excluded(result, analysis)),
            ("Sites", ", ".join(result["sites"])),
            ("Cohort", _describe_cohort(analysis)),
            *_selection(analysis),
        )
        envelope = {key: result[key] for key in (*ENVELOPE, *(key for key in _ADDED if key in result))}
        # Without guards, the rows are the query's own complete cases unless the analyst chose a narrower cohort.
        exclusions = _exclusions(result, analysis, incomplete if analysis.is_guarded else ())
        warnings = _with_remedy(
            (*exclusions, *_empty_sites(result), *report.warnings, *spline_warnings(analysis)), analysis
        )
    except MALFORMED as error:
        raise AnalyticsError(
            f"the result of this {analysis.query.kind} query is malformed ({type(error).__name__}: {error}). A site "
            f"may have sent false sums; run the query again{', with --again' if analysis.is_private else ''}"
        ) from error
    json = envelope | report.json | {"warnings": list(warnings)}
    return replace(
        report,
        facts=(*facts, *report.facts, *_checkboxes(analysis), *definitions(analysis)),
        warnings=warnings,
        json=json,
    )


def _with_privacy(report: Report, result: Result, analysis: Analysis) -> Report:
    private = privacy.privacy_json(result, analysis)
    facts = (
        ("Sites", ", ".join(result["sites"])),
        ("Cohort", _describe_cohort(analysis)),
        *_selection(analysis),
        *report.facts,
        *privacy.privacy_facts(private),
        *_checkboxes(analysis),
        *definitions(analysis),
    )
    warnings = (*report.warnings, *spline_warnings(analysis))
    json = {key: result[key] for key in privacy.ENVELOPE} | report.json
    return replace(report, facts=facts, warnings=warnings, json=json | {"private": private, "warnings": list(warnings)})


def _with_open_levels(result: Result, analysis: Analysis) -> Analysis:
    columns = dict(analysis.plan.columns)
    for name, levels in result.get("open_levels", {}).items():
        columns[name] = columns[name].model_copy(update={"levels": tuple(levels)})
    return replace(analysis, plan=analysis.plan.model_copy(update={"columns": columns}))


def _describe_excluded(result: Result, analysis: Analysis) -> str:
    """The total and each reason, in the order in which they were applied."""
    reasons = [
        f"{f'fewer than {analysis.k}' if each['rows'] is None else format(each['rows'], ',')} "
        + _REASONS[each["reason"]].format(each["subject"])
        for each in result.get("exclusions", ())
    ]
    total = count_or_hidden(result["excluded"]).text
    return f"{total} ({'; then '.join(reasons)})" if reasons else total


def _selection(analysis: Analysis) -> Iterator[tuple[str, str]]:
    if not isinstance(analysis.query, Validate) and analysis.query.where:
        yield "Where", "; ".join(analysis.query.where)
    if analysis.plan.disclosure == "exact" and analysis.k > 1:
        yield "Disclosure", f"exact, with k = {analysis.k}"


def _empty_sites(result: Result) -> Iterator[str]:
    if result.get("has_empty_site"):
        names = ", ".join(result.get("empty_sites", ())) or "one or more sites"
        yield f"There are no usable rows at {names}, so the result describes only the other sites."


def _with_remedy(warnings: Iterable[str], analysis: Analysis) -> tuple[str, ...]:
    """Add the remedy to the last warning about trimmed rows or merged cells."""
    texts = list(warnings)
    causes = [at for at, text in enumerate(texts) if any(words in text for words in _TRIMMED_OR_MERGED)]
    if causes and analysis.is_guarded:
        texts[causes[-1]] += f" {REMEDY}"
    return tuple(texts)


def _checkboxes(analysis: Analysis) -> Iterator[tuple[str, str]]:
    plan, query = analysis.plan, analysis.query
    if isinstance(query, Validate):
        return
    columns = (*query.complete_columns, *query.variables)
    conditions = " ".join((*plan.cohorts[query.cohort].where, *query.where))
    if used := [
        name for name, each in plan.columns.items() if each.checkbox and (name in columns or name in conditions)
    ]:
        yield "Checkboxes", f"{', '.join(used)} (an empty cell counts as no)"
