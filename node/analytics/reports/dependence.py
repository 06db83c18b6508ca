"""The persons behind a result's rows, and the warnings about rows that a method wrongly treats as independent."""

from collections.abc import Iterator
from typing import Final

from node.analytics.reports.inputs import Analysis, Result
from node.analytics.reports.report import Fact
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.descriptive import Count, Histogram, Table1
from node.analytics.spec.mixed import Mixed
from node.analytics.spec.names import quote
from node.analytics.spec.plan import SITE
from node.analytics.spec.regression import Cox, Regression
from node.analytics.spec.survival import KaplanMeier

DEPENDENCE_KEYS: Final = ("identifiers", "group_spans_sites")
"""What query version 4 adds to a result, and page format 5 shows."""


def person_facts(result: Result, k: int) -> Iterator[Fact]:
    """The number of distinct ids, if the study has an identifier."""
    parts = []
    for ids in result.get("identifiers", ()):
        count = f"fewer than {k}" if ids["persons"] is None else f"{ids['persons']:,}"
        missing = f", which is missing in {ids['missing']:,} of the rows" if ids["missing"] else ""
        parts.append(f"{count} by {ids['column']}{missing}")
    if parts:
        yield "Persons", "; ".join(parts)


def persons_json(result: Result) -> Result:
    """The same numbers, by identifier."""
    persons = {ids["column"]: ids["persons"] for ids in result.get("identifiers", ())}
    return {"persons": persons} if persons else {}


def dependence_warnings(result: Result, analysis: Analysis) -> Iterator[str]:
    """One for each identifier that the method ignores although it repeats, and one for groups that span sites."""
    query = analysis.query
    for ids in result.get("identifiers", ()):
        if ids["repeats_across_clusters"] and _assumes_independence(query, ids["column"]):
            yield _repeat_warning(query, quote(ids["column"]))
    spans_sites = result.get("group_spans_sites", False)
    if spans_sites is not False and isinstance(query, Regression) and query.grouping_column is not None:
        yield _group_warning(quote(query.grouping_column), is_certain=spans_sites is not None)


def _assumes_independence(query: BaseQuery, identifier: str) -> bool:
    if isinstance(query, Mixed):
        return identifier not in query.groups
    if isinstance(query, Table1):
        return query.tests or query.fisher
    return not isinstance(query, Count | Histogram)


def _repeat_warning(query: BaseQuery, name: str) -> str:
    problem = f"Some rows have the same {name}, but this method treats them as independent persons."
    remedy = _model_remedy(query, name)
    if (isinstance(query, Cox) and query.start) or (isinstance(query, KaplanMeier) and query.entry):
        return f"{problem} That is valid only if a person's intervals don't overlap and have at most one event.{remedy}"
    return (
        f"{problem} Its counts, including any events, are of rows, and its intervals and p-values can be far too "
        f"small. To use one row per person, add the condition !duplicated({name}).{remedy}"
    )


def _model_remedy(query: BaseQuery, name: str) -> str:
    if not isinstance(query, Regression) or query.impute:
        return ""
    term = f"(1 | {name})" if isinstance(query, Mixed) else f"cluster({name})"
    return f" For repeated outcomes, use {term} in the formula."


def _group_warning(name: str, *, is_certain: bool) -> str:
    finding = f"Some levels of {name} occur" if is_certain else f"A value of {name} may occur"
    return (
        f"{finding} at several sites, but the model has a separate group for each site's rows. If those are the same "
        f"{name}, standard errors can be far too small: adjust for it as a fixed effect instead. If they are "
        f"unrelated, write {SITE}:{name} as the group."
    )
