"""Computes a site's derived columns, and checks them. Messages name rows, so they are for the data owner only."""

from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final

import numpy as np
from numpy.typing import NDArray

from node.analytics.data.choices import remedy
from node.analytics.data.values import off_grid
from node.analytics.spec.base_query import BaseQuery
from node.analytics.spec.derived import with_dependents, with_expressions
from node.analytics.spec.expressions.evaluation import Evaluator
from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.expressions.values import Value
from node.analytics.spec.names import option
from node.analytics.spec.plan import CategoricalColumn, NumericColumn, Plan, column_value
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.messages import Message

_PADDING_ROWS: Final = 64
"""NumPy has other code for an array's last entries, and for a single one. No row of a private study may get there."""


def with_derived(plan: Plan, frame: Frame, omit: Collection[str] = ()) -> Frame:
    """Add the derived columns that the frame lacks.

    One that reads an omitted column is missing in every row: `is.na(x)` must not describe a column that nobody read.
    """
    numbers, codes, omitted = dict(frame.numbers), dict(frame.codes), with_dependents(plan, omit)
    padding = _PADDING_ROWS if plan.disclosure == "private" else 0

    def read(name: str) -> Value:
        data = numbers[name] if name in numbers else np.where(codes[name] < 0, np.nan, codes[name])
        return column_value(plan.columns[name], np.pad(data, (0, padding)) if padding else data)

    for name, column in plan.columns.items():
        if not column.expression or name in numbers or name in codes:
            continue
        value = Evaluator(read).value(parse_expression(column.expression))
        value = replace(value, data=np.full(frame.rows, np.nan) if name in omitted else value.data[: frame.rows])
        if isinstance(column, CategoricalColumn):
            indices = value.as_text().translated([column.levels.index(level) for level in value.categories])
            codes[name] = np.nan_to_num(indices, nan=MISSING_CODE).astype(np.int16)
        else:
            numbers[name] = value.data + 0.0
    return replace(frame, numbers=numbers, codes=codes)


def with_formula_columns(plan: Plan, query: BaseQuery, frame: Frame, omit: Collection[str] = ()) -> tuple[Plan, Frame]:
    """The plan and the frame, with a column for each expression in the query's formula."""
    plan = with_expressions(plan, query.computed_columns)
    return plan, with_derived(plan, frame, omit)


def check_derived(
    plan: Plan, frame: Frame, kept: NDArray[np.bool_], omit: Collection[str]
) -> tuple[list[str], list[str]]:
    """The problems and the notes about the derived columns, in the rows that the owner did not drop."""
    problems, notes, omitted = [], [], with_dependents(plan, omit)
    for name, column in plan.columns.items():
        if not column.expression or name in omit:
            continue
        if name in omitted:
            notes.append(f"{name}: missing in every row, because it is derived from a column that you omit")
            continue
        inputs = parse_expression(column.expression).columns
        has_inputs, is_present = np.all([frame.present(each) for each in inputs], axis=0), frame.present(name)
        if isinstance(column, NumericColumn):
            values = np.where(kept, frame.numbers[name], np.nan)
            if np.isinf(values).any():
                problems.append(
                    Message.error(
                        "derived-infinite",
                        "{column}: {expression} is infinite in {rows}, such as after a division by 0 or log(0). If "
                        "the 0 means missing, pass {missing}. Otherwise change the expression",
                        column=name,
                        expression=column.expression,
                        rows=_rows(np.isinf(values)),
                        missing=option("--missing", "COLUMN", "0"),
                    )
                )
            elif column.resolution is not None and (is_off := off_grid(values, column.resolution)).any():
                problems.append(
                    f"{name}: {_rows(is_off)} does not fit the resolution {column.resolution:g}. Remove `resolution`"
                )
        if (is_undefined := kept & has_inputs & ~is_present).any():
            notes.append(f"{name}: {column.expression} is NA in {_rows(is_undefined)} with no missing input")
    return problems, notes


def isolating_derived(plan: Plan, frame: Frame, kept: NDArray[np.bool_], omit: Collection[str]) -> list[str]:
    """What stops the approval of a guarded study.

    Table 1 counts missing values exactly, so an expression must not turn a condition on a few rows into missing values.
    """
    problems, omitted = [], with_dependents(plan, omit)
    for name, column in plan.columns.items():
        if column.expression and name not in omitted:
            inputs = parse_expression(column.expression).columns
            is_missing = kept & ~frame.present(name)
            differs = is_missing ^ (kept & ~np.all([frame.present(each) for each in inputs], axis=0))
            if differs.any() and any(0 < rows.sum() < plan.k for rows in (differs, is_missing)):
                problems.append(
                    Message.error(
                        "derived-isolates-rows",
                        "{column}: whether {expression} is NA singles out fewer than {k} rows, and Table 1 counts "
                        "missing values exactly. Have the expression changed, or pass {omit}",
                        column=name,
                        expression=column.expression,
                        k=plan.k,
                        omit=remedy("omit", name),
                    )
                )
    return problems


def similar_groups(plan: Plan, frame: Frame, kept: NDArray[np.bool_]) -> Iterator[str]:
    """Warnings for the owner of a guarded study, whose cell rules don't compare the groups of two columns."""
    codes = {name: own[kept].astype(np.int64) - MISSING_CODE for name, own in frame.codes.items()}
    for name in [name for name in codes if plan.columns[name].expression]:
        own = codes.pop(name)
        for other, theirs in codes.items():
            shape = (own.max() + 1, theirs.max() + 1)
            both = np.bincount(own * shape[1] + theirs, minlength=shape[0] * shape[1]).reshape(shape)
            # The first row and column are those of missing values.
            first, second = both.sum(axis=1)[1:, None], both.sum(axis=0)[1:]
            differing = (first + second - 2 * both[1:, 1:])[np.minimum(first, second) >= plan.k]
            if ((differing > 0) & (differing < plan.k)).any():
                yield Message.warning(
                    "similar-groups",
                    "a group of {column} and one of {other} differ by fewer than {k} of your rows, whose values "
                    "two queries could reveal. Unless you accept that, pass {omit}",
                    column=name,
                    other=other,
                    k=plan.k,
                    omit=remedy("omit", name),
                )
                break


def _rows(mask: NDArray[np.bool_]) -> str:
    first, count = int(mask.argmax()) + 1, int(mask.sum())
    return f"data row {first:,}" + (f" and {count - 1:,} more" if count > 1 else "")
