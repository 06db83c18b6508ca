"""The queries that an analyst can ask. A query is data: members validate it, and never evaluate text from it."""

from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import Field

from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.names import unknown
from node.analytics.spec.plan import SITE, NumericColumn, Plan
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
    is_protected: bool = True
    """False only for a user's own file, to which no disclosure rule applies."""

    @property
    def k(self) -> int:
        """The smallest number of rows in a cell or cohort."""
        return self.plan.k if self.is_protected else 1

    def check_names(self) -> None:
        """Raise `AnalyticsError` if the query names a column or a cohort that the plan lacks."""
        for name in self.query.columns:
            if name != SITE and name not in self.plan.columns:
                raise unknown("column", name, [*self.plan.columns, SITE])
        if not isinstance(self.query, Validate):
            self.plan.cohort(self.query.cohort)

    def is_numeric(self, name: str) -> bool:
        """Whether this is a numeric column."""
        return isinstance(self.plan.columns.get(name), NumericColumn)

    def numeric(self, name: str) -> NumericColumn:
        """A numeric column. Raises `AnalyticsError` for any other."""
        return self.plan.numeric(name)

    def levels(self, name: str) -> tuple[str, ...]:
        """The levels of a categorical column, or of `site`. Raises `AnalyticsError` for any other."""
        return self.sites if name == SITE else self.plan.categorical(name).levels
