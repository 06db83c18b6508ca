"""Shortens a drafted plan until the ledger accepts it, and says what that costs. It needs no pyarrow.

The least harmful step comes first: the drafted cohorts go, because a query can use its own complete cases. Then
histograms get wider bins, and last go the columns for which there is still no room.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from node.analytics.spec.names import listed
from node.analytics.spec.plan import (
    ALL,
    COLUMNS_MAX,
    PLAN_BYTES_MAX,
    Column,
    NumericColumn,
    Plan,
    parse_plan,
    plan_json,
)
from node.base.messages import Message

DRAFTED_BYTES_MAX: Final = PLAN_BYTES_MAX - 4 * 1024
"""The rest is for edits and amendments."""
CUTS_STEPS: Final = (8, 4)
"""The most cut points to which a column is reduced in turn."""
TOO_MANY: Final = f"the plan is full, with {COLUMNS_MAX} columns; to use another, declare it instead of one of those"
NO_ROOM: Final = "the plan is full; to use another column, remove some, or shorten their names and levels"


@dataclass(frozen=True, slots=True)
class Fitted:
    """A plan within the limits, and what it lacks."""

    plan: Plan
    left_out: Mapping[str, str]
    """Why each column that did not fit is not in the plan."""
    notes: tuple[str, ...]


def only_all(_names: Collection[str]) -> Mapping[str, Any]:
    """The cohorts of a draft that needs none."""
    return {ALL: {}}


def unpublished_plan(columns: Mapping[str, Any], needed: Collection[str]) -> Fitted:
    """A plan that never goes on the ledger, so that only the number of its columns is limited."""
    kept, left_out = _within_column_limit(columns, needed)
    return Fitted(parse_plan({"complete_cases": True, "columns": kept, "cohorts": only_all(kept)}), left_out, ())


def fitted_plan(
    rules: Mapping[str, Any],
    columns: Mapping[str, Any],
    needed: Collection[str] = (),
    cohorts_of: Callable[[Collection[str]], Mapping[str, Any]] = only_all,
) -> Fitted:
    """The plan with these `rules` and as much of the rest as fits. Raises `AnalyticsError` if it is invalid."""
    kept, left_out = _within_column_limit(columns, needed)
    whole = parse_plan({**rules, "columns": kept, "cohorts": cohorts_of(kept)})
    plan = whole
    if _is_too_long(plan):
        plan = parse_plan({**rules, "columns": kept, "cohorts": only_all(kept)})
    for cuts_max in CUTS_STEPS:
        if _is_too_long(plan):
            plan = _with_columns(plan, {name: _with_fewer_cuts(one, cuts_max) for name, one in plan.columns.items()})
    if _is_too_long(plan):
        left_out |= dict.fromkeys(_without_room(plan, needed), NO_ROOM)
        plan = _with_columns(plan, {name: one for name, one in plan.columns.items() if name not in left_out})
    return Fitted(plan, left_out, (*_shortening_notes(whole, plan), *over_limit_notes(left_out)))


def over_limit_notes(left_out: Mapping[str, str]) -> Iterator[str]:
    """One note for all the columns that each limit has left out."""
    for reason in (TOO_MANY, NO_ROOM):
        if names := [name for name, why in left_out.items() if why == reason]:
            yield Message.finding(
                "draft-over-limit", "left out {columns}: {reason}", columns=listed(names), reason=reason
            )


def _within_column_limit(columns: Mapping[str, Any], needed: Collection[str]) -> tuple[dict[str, Any], dict[str, str]]:
    """The columns that are kept, and the others with the reason. The `needed` ones get their places first."""
    left_out = dict.fromkeys(sorted(columns, key=lambda name: name not in needed)[COLUMNS_MAX:], TOO_MANY)
    return {name: column for name, column in columns.items() if name not in left_out}, left_out


def _shortening_notes(whole: Plan, plan: Plan) -> Iterator[str]:
    if plan.cohorts != whole.cohorts:
        template = "the plan has no room for cohorts of complete cases, so each query uses its own (protocol version 8)"
        yield Message.finding("draft-without-cohorts", template)
    if names := [name for name, column in plan.columns.items() if column != whole.columns[name]]:
        template = "to fit the plan, the draft has fewer `cuts` for {columns}"
        yield Message.finding("draft-fewer-cuts", template, columns=listed(names))


def _is_too_long(plan: Plan) -> bool:
    return len(plan_json(plan)) > DRAFTED_BYTES_MAX


def _with_columns(plan: Plan, columns: Mapping[str, Column]) -> Plan:
    return plan.model_copy(update={"columns": columns})


def _with_fewer_cuts(column: Column, cuts_max: int) -> Column:
    if not isinstance(column, NumericColumn) or len(column.cuts) <= cuts_max:
        return column
    stride = -(-len(column.cuts) // cuts_max)
    return column.model_copy(update={"cuts": column.cuts[::stride]})


def _without_room(plan: Plan, needed: Collection[str]) -> Iterator[str]:
    empty_bytes = len(plan_json(_with_columns(plan, {})))
    room = DRAFTED_BYTES_MAX - empty_bytes
    for name in sorted(plan.columns, key=lambda name: name not in needed):
        size = len(plan_json(_with_columns(plan, {name: plan.columns[name]}))) - empty_bytes + len(",")
        if size <= room:
            room -= size
        else:
            yield name
