"""What a site needs of an earlier fit to predict from it. See docs/internals/formulas.md#earlier-fits."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from node.analytics.errors import AnalyticsError
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.fields import Strict
from node.analytics.spec.regression import Glm

FITS_MAX: Final = 8
"""Of one query, including those that its fits have used."""


class EarlierFit(Strict):
    """It is built from a site's own result, and never sent to another member."""

    query: Glm
    estimates: tuple[float, ...]
    """As in R's `predict`, an aliased coefficient is 0."""
    levels: dict[str, tuple[str, ...]]
    """Those that had rows, by the label of each factor."""
    statistics: tuple[float, ...]
    """The pooled constants, in the order of `query_statistics`."""


def predicting_model(id_: str, query: BaseQuery) -> Glm:
    """The query, if it is one that gives predictions. Raises `AnalyticsError`."""
    if not isinstance(query, Glm) or query.impute or query.meta_analysis:
        raise AnalyticsError(f"Query {id_} has no fitted values. Name a `glm` without imputation or meta-analysis.")
    return query


def earlier_fit(query: Glm, result: Mapping[str, Any]) -> EarlierFit | None:
    """None unless the fit has converged."""
    if not result["converged"]:
        return None
    return EarlierFit(
        query=query,
        estimates=tuple(term["estimate"] or 0.0 for term in result["terms"]),
        levels={each["label"]: tuple(each["levels"]) for each in result["design"]["variables"] if "levels" in each},
        statistics=tuple(result.get("statistics", ())),
    )


def needed_fits(query: BaseQuery, model_of: Callable[[str], Glm]) -> dict[str, Glm]:
    """The fits that a query uses, each after those that it has used itself. Raises `AnalyticsError`."""
    models: dict[str, Glm] = {}

    def visit(user: BaseQuery, depth: int) -> None:
        for id_ in user.fits:
            if id_ in models:
                continue
            if len(models) + depth >= FITS_MAX:
                raise AnalyticsError(f"A query can build on at most {FITS_MAX} earlier fits. Use fewer.")
            model = model_of(id_)
            visit(model, depth + 1)
            models[id_] = model

    visit(query, 0)
    return models
