"""Computes derived columns and a query's expressions in a site's rows. It imports no reader of tables."""

from collections.abc import Collection
from dataclasses import replace
from typing import Final

import numpy as np

from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.derived import with_dependents, with_expressions
from node.analytics.spec.expressions.evaluation import Evaluator
from node.analytics.spec.expressions.syntax import Node, parse_expression
from node.analytics.spec.expressions.values import Value
from node.analytics.spec.plan import CategoricalColumn, Plan, column_value
from node.analytics.sums.frame import MISSING_CODE, Frame

_PADDING_ROWS: Final = 64
"""NumPy has other code for an array's last entries, and for a single one. No row of a private study may get there."""


def with_derived(plan: Plan, frame: Frame, omit: Collection[str] = ()) -> Frame:
    """Add the derived columns that the frame lacks.

    One that reads an omitted column is missing in every row: `is.na(x)` must not describe a column that nobody read.
    """
    numbers, codes, omitted = dict(frame.numbers), dict(frame.codes), with_dependents(plan, omit)
    padding = _PADDING_ROWS if plan.disclosure == "private" else 0
    extended = replace(frame, numbers=numbers, codes=codes)
    for name, column in plan.columns.items():
        if not column.expression or name in numbers or name in codes:
            continue
        value = evaluate(plan, parse_expression(column.expression), extended, padding)
        value = replace(value, data=np.full(frame.rows, np.nan) if name in omitted else value.data[: frame.rows])
        if isinstance(column, CategoricalColumn):
            indices = value.as_text().translated([column.levels.index(level) for level in value.categories])
            codes[name] = np.nan_to_num(indices, nan=MISSING_CODE).astype(np.int16)
        else:
            numbers[name] = value.data + 0.0
    return extended


def evaluate(plan: Plan, node: Node, frame: Frame, padding: int = 0) -> Value:
    """An expression in a frame's rows, and in `padding` further ones."""

    def read(name: str) -> Value:
        data = (
            frame.numbers[name] if name in frame.numbers else np.where(frame.present(name), frame.codes[name], np.nan)
        )
        return column_value(plan.columns[name], np.pad(data, (0, padding)) if padding else data)

    return Evaluator(read, lambda prediction: frame.predictions[prediction]).value(node)


def with_formula_columns(plan: Plan, query: BaseQuery, frame: Frame, omit: Collection[str] = ()) -> tuple[Plan, Frame]:
    """The plan and the frame, with a column for each expression in the query's formula."""
    plan = with_expressions(plan, query.computed_columns)
    return plan, with_derived(plan, frame, omit)
