"""The queries that an analyst can ask. A query is data: members validate it, and never evaluate text from it."""

from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import Field

from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.plan import Plan
from node.analytics.spec.regression import Cox, Glm
from node.analytics.spec.survival import KaplanMeier
from node.analytics.spec.validation import Validate

Query = Annotated[
    Count | Table1 | Crosstab | Histogram | Glm | KaplanMeier | Cox | Validate, Field(discriminator="kind")
]
Kind = Literal["count", "table1", "crosstab", "histogram", "glm", "km", "cox", "validate"]


@dataclass(frozen=True, slots=True)
class Analysis:
    """Everything public that a query's result depends on."""

    plan: Plan
    query: Query
    sites: tuple[str, ...]
    """The participants that have data, sorted."""
