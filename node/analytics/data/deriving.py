"""Checks a site's derived columns. Messages name rows, so they are for the data owner only."""

from collections.abc import Collection, Iterator

import numpy as np
from numpy.typing import NDArray

from node.analytics.data.choices import remedy
from node.analytics.data.values import off_grid
from node.analytics.spec.derived import with_dependents
from node.analytics.spec.expressions.syntax import parse_expression
from node.analytics.spec.names import option
from node.analytics.spec.plan import NumericColumn, Plan
from node.analytics.sums.frame import MISSING_CODE, Frame
from node.base.messages import Message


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
                yield Message.finding(
                    "similar-groups",
                    "a group of {column} and one of {other} differ by fewer than {k} of your rows, whose values "
                    "two queries could reveal. To take part without it, pass {omit}",
                    column=name,
                    other=other,
                    k=plan.k,
                    omit=remedy("omit", name),
                )
                break


def _rows(mask: NDArray[np.bool_]) -> str:
    first, count = int(mask.argmax()) + 1, int(mask.sum())
    return f"data row {first:,}" + (f" and {count - 1:,} more" if count > 1 else "")
