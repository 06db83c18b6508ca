"""What multiple imputation requires of a query, and which columns it reads. See docs/imputation.md."""

from collections.abc import Collection
from typing import Final

from node.analytics.errors import AnalyticsError
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.expressions.syntax import Node, parse_expression
from node.analytics.spec.plan import SITE, Plan
from node.analytics.spec.regression import IMPUTATIONS_MAX, Cox, Glm, Regression
from node.base.messages import Message

_POOLED_FIELDS: Final = frozenset(
    (
        *("kind", "cohort", "where", "cost", "impute", "auxiliary"),
        *("terms", "references", "event_level", "expressions", "robust", "weights", "contrasts"),
        *("family", "link", "response", "intercept", "exposure", "start", "time", "event", "strata", "ties"),
    )
)
"""Rubin's rules cover what these add to a result. Any other option is refused, so a new one cannot go unpooled."""
_REMEDIES: Final = {
    "anova": "Estimate the differences that matter as contrasts",
    "concordance": "Compute it for the complete cases",
    "ipw": "Adjust for the confounders in the formula",
    "meta_analysis": "Add an interaction with `site` to the formula",
    "ph_test": "Run the test on the complete cases",
}


def is_imputed(query: BaseQuery) -> bool:
    """Whether the query is a model that imputes missing values."""
    return isinstance(query, Regression) and query.impute > 0


def check_imputation(query: Regression) -> None:
    """Raise `AnalyticsError` unless the model's options can be used together."""
    if not query.impute:
        if query.auxiliary:
            raise AnalyticsError(
                Message.of("{--auxiliary} columns only help to impute. Add {--impute}, or remove them.")
            )
        return
    if not 2 <= query.impute <= IMPUTATIONS_MAX:
        raise AnalyticsError(
            Message.of(
                "{--impute} takes the number of imputations, from 2 to {most}. A usual choice is 20.",
                most=IMPUTATIONS_MAX,
            )
        )
    if not isinstance(query, Glm | Cox):
        raise AnalyticsError(Message.of("Only `glm` and `cox` can impute. Remove {--impute}."))
    if query.cluster is not None:
        raise AnalyticsError(
            Message.of(
                "{--impute} cannot be used with cluster(), because the imputation models treat all rows as "
                "independent. Remove one of the two."
            )
        )
    for name in query.model_dump(exclude_defaults=True):
        if name not in _POOLED_FIELDS:
            raise AnalyticsError(
                Message.of(
                    "{--impute} cannot be used with {option}, whose results it does not pool. {remedy}.",
                    option=Message.option(f"--{name.replace('_', '-')}"),
                    remedy=_REMEDIES.get(name, "Remove one of the two"),
                )
            )


def recomputable_inputs(plan: Plan, query: Regression) -> dict[str, tuple[str, ...]]:
    """The derived columns that can be computed again from imputed values, in the plan's order, with their inputs.

    The others are imputed like any column: dates have no imputation model, and `is.na(x)` would always be FALSE.
    """
    needed = set(query.columns)
    inputs = {}
    for name, column in reversed(plan.columns.items()):
        if name not in needed or not column.expression or name in query.complete_columns:
            continue
        node = parse_expression(column.expression)
        if not (_tests_missingness(node) or any(map(plan.is_date, node.columns))):
            inputs[name] = node.columns
            needed.update(node.columns)
    return dict(reversed(inputs.items()))


def with_recomputed_inputs(names: Collection[str], inputs: dict[str, tuple[str, ...]]) -> list[str]:
    """`names`, followed by the columns from which those in `inputs` are computed, directly or through others."""
    found = dict.fromkeys(names)
    for name in reversed(inputs):
        if name in found:
            found |= dict.fromkeys(inputs[name])
    return list(found)


def read_columns(plan: Plan, query: BaseQuery) -> list[str]:
    """The plan's columns that a query's procedure gets."""
    names = [name for name in query.columns if name != SITE]
    if isinstance(query, Regression) and query.impute:
        return with_recomputed_inputs(names, recomputable_inputs(plan, query))
    return names


def _tests_missingness(node: Node) -> bool:
    return node.is_call("is.na", "addNA") or any(map(_tests_missingness, node.operands))
