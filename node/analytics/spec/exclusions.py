"""The reasons for which a query of an exact study excludes rows, in the order of a flow diagram."""

from typing import Final, Literal, NamedTuple

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.conditions import parse_condition
from node.analytics.spec.plan import SITE, Plan


class Exclusion(NamedTuple):
    """A row counts for the first reason that applies to it."""

    reason: Literal["dropped", "missing", "condition", "uninformative"]
    subject: str = ""
    """The column that is missing, or the condition that is not met."""


DROPPED: Final = Exclusion("dropped")
"""By its owner, from the whole study."""
UNINFORMATIVE: Final = Exclusion("uninformative")


def filters(plan: Plan, query: BaseQuery) -> list[Exclusion]:
    """The conditions of the cohort and the query, each after its own missing values, and then the complete cases."""
    cohort, steps = plan.cohort(query.cohort), []
    for text in (*cohort.where, *query.where):
        steps += [Exclusion("missing", name) for name in parse_condition(text).complete_columns]
        steps.append(Exclusion("condition", text))
    steps += [Exclusion("missing", name) for name in (*cohort.complete, *query.complete_columns)]
    if (weights := query.excluding_weights) and "`" not in weights:
        # R's nobs() and degrees of freedom leave out these rows too.
        name = weights if weights.isidentifier() else f"`{weights}`"
        steps.append(Exclusion("condition", f"{name} != 0"))
    return [step for step in dict.fromkeys(steps) if step != ("missing", SITE)]
