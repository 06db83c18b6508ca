"""Queries that fit no model."""

from typing import Literal

from pydantic import Field, StrictBool

from node.analytics.spec.base_query import BaseQuery, ColumnQuery, Label
from node.analytics.spec.formula.levels import declared_levels, declared_numbers
from node.analytics.spec.plan import COLUMNS_MAX, SITE, Plan

CORRELATED_MAX = 100


class Count(BaseQuery):
    """The number of rows."""

    kind: Literal["count"] = "count"

    @property
    def columns(self) -> tuple[str, ...]:
        return ()


class Table1(ColumnQuery):
    """The characteristics of a cohort."""

    column_fields = ("variables", "by", "weights")
    exact_fields = ("expressions", "ranges", "fisher", "weights")

    kind: Literal["table1"] = "table1"
    variables: tuple[Label, ...] = Field(min_length=1, max_length=COLUMNS_MAX)
    by: Label | None = None
    tests: StrictBool = False
    """Whether to compare the groups."""
    ranges: StrictBool = False
    """Whether to state each number's minimum and maximum."""
    fisher: StrictBool = False
    """Whether the tests of counts are Fisher's exact tests."""
    weights: Label | None = None
    """The column or expression with each row's weight. A weight of 0 excludes its row."""

    @property
    def excluding_weights(self) -> str | None:
        return self.weights

    @property
    def columns(self) -> tuple[str, ...]:
        return (*self.variables, *self.complete_columns)

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return tuple(filter(None, (self.by, self.weights)))


class Correlation(ColumnQuery):
    """Pearson's correlation matrix."""

    column_fields = ("variables",)

    kind: Literal["correlation"] = "correlation"
    variables: tuple[Label, ...] = Field(min_length=2, max_length=CORRELATED_MAX)

    @property
    def columns(self) -> tuple[str, ...]:
        return self.variables


class Crosstab(ColumnQuery):
    """A contingency table."""

    column_fields = ("row", "column")

    kind: Literal["crosstab"] = "crosstab"
    row: Label
    column: Label

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.row, self.column)


class Histogram(ColumnQuery):
    """The counts between a numeric column's cut points."""

    column_fields = ("column", "by")

    kind: Literal["histogram"] = "histogram"
    column: Label
    by: Label | None = None

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.column,) if self.by is None else (self.column, self.by)

    @property
    def ranged_columns(self) -> tuple[str, ...]:
        """The plan has no cut points for an expression."""
        return (self.column,) if self.column in self.expressions else ()


def is_number(plan: Plan, name: str) -> bool:
    """Whether R's `cor` takes a column: it is numeric, or its levels are numbers or logical values."""
    levels = declared_levels(plan, name)
    return name != SITE and plan.is_variable(name) and (not levels or bool(declared_numbers(plan, name)))
