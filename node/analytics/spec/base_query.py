"""What all queries have in common."""

from abc import abstractmethod
from typing import TYPE_CHECKING

from pydantic import Field

from node.analytics.spec.conditions import parse_condition
from node.analytics.spec.fields import Name, Strict
from node.analytics.spec.plan import Conditions


class BaseQuery(Strict):
    """A query about one cohort."""

    if TYPE_CHECKING:
        # Each model declares it as a `Literal`. A field here would change the order of the keys in JSON.
        kind: str

    cohort: Name = "all"
    where: Conditions = ()
    """Further conditions on the cohort's rows. Guarded studies reject them."""
    cost: int = Field(default=0, ge=0, lt=1 << 62, strict=True)
    """What a query of a private study spends: μ² in millionths. It is 0 in other studies."""

    @property
    @abstractmethod
    def columns(self) -> tuple[str, ...]:
        """The columns that the query reads, which may include `site`."""

    @property
    def complete_columns(self) -> tuple[str, ...]:
        """The columns that must have no missing value in the cohort."""
        return self.columns

    @property
    def valued_columns(self) -> tuple[str, ...]:
        """Those of `columns` whose values matter. The others only group rows, so they may be identifiers."""
        return self.columns

    @property
    def computed_columns(self) -> tuple[str, ...]:
        """Those of `columns` that are expressions of a formula, which each site computes."""
        return ()

    @property
    def tested_columns(self) -> tuple[str, ...]:
        """The columns in `where`, which may include `site`. Raises `AnalyticsError`."""
        return tuple(name for text in self.where for name in parse_condition(text).columns)

    @property
    def event_column(self) -> str | None:
        """The column of the event or outcome, if the query has one."""
        return None
