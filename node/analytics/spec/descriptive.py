"""Queries that fit no model."""

from typing import Literal

from pydantic import Field, StrictBool

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.fields import Name
from node.analytics.spec.formula.levels import declared_levels, declared_numbers
from node.analytics.spec.plan import COLUMNS_MAX, SITE, Plan

CORRELATED_MAX = 100


class Count(BaseQuery):
    """The number of rows."""

    kind: Literal["count"] = "count"

    @property
    def columns(self) -> tuple[str, ...]:
        return ()


class Table1(BaseQuery):
    """The characteristics of a cohort."""

    kind: Literal["table1"] = "table1"
    variables: tuple[Name, ...] = Field(min_length=1, max_length=COLUMNS_MAX)
    by: Name | None = None
    tests: StrictBool = False
    """Whether to compare the groups."""

    @property
    def columns(self) -> tuple[str, ...]:
        return (*self.variables, *self.complete_columns)

    @property
    def complete_columns(self) -> tuple[str, ...]:
        return () if self.by is None else (self.by,)


class Correlation(BaseQuery):
    """Pearson's correlation matrix."""

    kind: Literal["correlation"] = "correlation"
    variables: tuple[Name, ...] = Field(min_length=2, max_length=CORRELATED_MAX)

    @property
    def columns(self) -> tuple[str, ...]:
        return self.variables


class Crosstab(BaseQuery):
    """A contingency table."""

    kind: Literal["crosstab"] = "crosstab"
    row: Name
    column: Name

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.row, self.column)


class Histogram(BaseQuery):
    """The counts between a numeric column's cut points."""

    kind: Literal["histogram"] = "histogram"
    column: Name
    by: Name | None = None

    @property
    def columns(self) -> tuple[str, ...]:
        return (self.column,) if self.by is None else (self.column, self.by)


def is_number(plan: Plan, name: str) -> bool:
    """Whether R's `cor` takes a column: it is numeric, or its levels are numbers or logical values."""
    levels = declared_levels(plan, name)
    return name != SITE and plan.is_variable(name) and (not levels or bool(declared_numbers(plan, name)))
