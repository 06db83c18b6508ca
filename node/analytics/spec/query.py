"""The queries that an analyst can ask. A query is data: members validate it, and never evaluate text from it."""

import difflib
from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import Field

from node.analytics.errors import AnalyticsError
from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.plan import SITE, CategoricalColumn, NumericColumn, Plan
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
        """The smallest number of rows that a result may describe."""
        return self.plan.k if self.is_protected else 1

    def check_names(self) -> None:
        """Raise `AnalyticsError` if the query names a column or a cohort that the plan lacks."""
        for name in self.query.columns:
            _require_known("column", name, [*self.plan.columns, SITE])
        if not isinstance(self.query, Validate):
            _require_known("cohort", self.query.cohort, list(self.plan.cohorts))

    def is_numeric(self, name: str) -> bool:
        """Whether this is a numeric column."""
        return isinstance(self.plan.columns.get(name), NumericColumn)

    def numeric(self, name: str) -> NumericColumn:
        """A numeric column. Raises `AnalyticsError` for any other."""
        column = self.plan.columns.get(name)
        if not isinstance(column, NumericColumn):
            raise AnalyticsError(f"Column {name} is not numeric. Count its levels with `lepton stats table1`.")
        return column

    def levels(self, name: str) -> tuple[str, ...]:
        """The levels of a categorical column, or of `site`. Raises `AnalyticsError` for any other."""
        if name == SITE:
            return self.sites
        column = self.plan.columns.get(name)
        if not isinstance(column, CategoricalColumn):
            raise AnalyticsError(f"Column {name} is not categorical, so it cannot form groups. Choose one with levels.")
        return column.levels


def _require_known(what: str, name: str, known: list[str]) -> None:
    if name not in known:
        close = difflib.get_close_matches(name, known, n=1)
        advice = f"Did you mean {close[0]}?" if close else f"Choose from: {', '.join(known)}."
        raise AnalyticsError(f"The study has no {what} {name}. {advice}")
