"""Selects a query's rows in a private study. A row is selected, and has its values, whatever the other rows hold."""

from collections.abc import Collection
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from node.analytics.data.cohorts import filtered
from node.analytics.data.computed_columns import with_formula_columns
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.plan import SITE, Plan
from node.analytics.sums.frame import Frame


def select_private(
    plan: Plan,
    query: BaseQuery,
    table: Frame,
    site: int,
    owner: str,
    kept: NDArray[np.bool_] | None = None,
    omit: Collection[str] = (),
) -> Frame:
    """The query's columns and the plan's `unit`, in the complete cases that meet all conditions.

    `site` is the `owner`'s index in `Analysis.sites`. `kept` has the rows that the owner did not drop.
    """
    plan, table = with_formula_columns(plan, query, table, omit)
    table = without_infinities(table, query.computed_columns)
    mask, _ = filtered(plan, query, table, kept, owner)
    names = {*query.columns, plan.unit}
    numbers = {name: values for name, values in table.numbers.items() if name in names}
    codes = {name: values for name, values in table.codes.items() if name in names}
    return Frame(table.rows, numbers, codes | {SITE: np.full(table.rows, site, np.int16)}).take(np.flatnonzero(mask))


def without_infinities(frame: Frame, columns: Collection[str]) -> Frame:
    """The frame with a missing value wherever one of these computed columns is infinite, as after a division by 0."""
    computed = {name: values for name, values in frame.numbers.items() if name in columns}
    finite = {name: np.where(np.isinf(values), np.nan, values) for name, values in computed.items()}
    return replace(frame, numbers={**frame.numbers, **finite})


def unit_count(plan: Plan, table: Frame) -> int:
    """The number of rows or, if the plan has a unit, of persons. It includes those that the owner dropped."""
    return table.rows if plan.unit is None else np.unique(table.numbers[plan.unit][table.present(plan.unit)]).size
