"""The queries that an analyst can ask. A query is data: members validate it, and never evaluate text from it."""

from dataclasses import dataclass, field
from typing import Annotated, Final

from pydantic import Field

from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.fields import Strict
from node.analytics.spec.names import unknown
from node.analytics.spec.plan import SITE, NumericColumn, Plan
from node.analytics.spec.regression import Cox, Glm
from node.analytics.spec.survival import KaplanMeier
from node.analytics.spec.validation import Validate

Query = Annotated[
    Count | Table1 | Crosstab | Histogram | Glm | KaplanMeier | Cox | Validate, Field(discriminator="kind")
]

VERSIONS: Final = {1: 3, 2: 4}
"""Each query version, and the protocol version from which it is used. See docs/internals/statistics.md#versions."""
LATEST_VERSION: Final = max(VERSIONS)


def version_for(protocol: int) -> int:
    """The version of the queries that are asked under this protocol version."""
    return max((version for version, since in VERSIONS.items() if since <= protocol), default=1)


class Safeguards(Strict):
    """What the owners' policies and the study's earlier queries add to the plan's rules."""

    sites_min: int = 1
    """The fewest sites at which a printed group may have rows. Version 1 cannot count them."""
    merges_by_counts: bool = False
    """Whether tables are merged as in version 1, because the study has such tables."""
    vetoes_small_cells: bool = False
    """Whether a site vetoes a table with a small cell of its own. Sites need not agree on this."""


@dataclass(frozen=True, slots=True)
class Analysis:
    """Everything public that a query's result depends on."""

    plan: Plan
    query: Query
    sites: tuple[str, ...]
    """The participants that have data, sorted."""
    is_protected: bool = True
    """False only for a user's own file, to which no disclosure rule applies."""
    version: int = LATEST_VERSION
    safeguards: Safeguards = field(default_factory=Safeguards)

    @property
    def merges_by_order(self) -> bool:
        """Whether the plan's order, rather than the counts, chooses what hides a small cell."""
        return self.version >= 2 and not self.safeguards.merges_by_counts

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
