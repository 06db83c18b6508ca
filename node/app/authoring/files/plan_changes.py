"""Describes a study's plan, and what an amendment changes in it."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from node.analytics.data.grids import grid_text
from node.analytics.spec.plan import CategoricalColumn, NumericColumn, Plan
from node.app.text.units import counted
from node.app.text.words import word
from node.base.messages import Message

_REMOVED_LISTED_MAX: Final = 10
_ADDED_LISTED_MAX: Final = 50
_RULES = (
    "disclosure",
    "epsilon",
    "delta",
    "unit",
    "k",
    "per_site_rules",
    "complete_cases",
    "print_small_counts",
)
_NOW_EXCLUSIVE: Final = Message.of(
    "true (was: false): this version's queries give each owner a veto over other studies of the same tables. "
    "Earlier queries still give none"
)
_NO_LONGER_EXCLUSIVE: Final = Message.of(
    "false (was: true): once all owners approve, they waive their veto over other studies of the same tables, "
    "including the one from earlier queries"
)


def column_rows(plan: Plan) -> list[tuple[str, str]]:
    """Each column's name and definition."""
    unit = Message.of("the ids of the protected persons")
    return [
        (name, unit if name == plan.unit else Message("; ").join(_definition(column)))
        for name, column in plan.columns.items()
    ]


def cohort_rows(plan: Plan) -> list[tuple[str, str]]:
    """Each cohort's name and definition."""
    rows = []
    for name, cohort in plan.cohorts.items():
        conditions = list(cohort.where)
        if cohort.complete:
            conditions.append(Message.of("complete in {columns}", columns=", ".join(cohort.complete)))
        rows.append((name, Message("; ").join(conditions) or Message.of("all rows")))
    return rows


def changes(old: Plan, new: Plan) -> list[tuple[str, str]]:
    """What an amendment changes in the plan, as labels and values."""
    rows = [
        (word(name), was(getattr(new, name), getattr(old, name)))
        for name in _RULES
        if getattr(old, name) != getattr(new, name)
    ]
    if old.exclusive != new.exclusive:
        rows.append((word("exclusive"), _NOW_EXCLUSIVE if new.exclusive else _NO_LONGER_EXCLUSIVE))
    for name, change in _row_changes(dict(column_rows(old)), dict(column_rows(new))):
        rows.append((Message.of("column {name}", name=name), change))
    for name, change in _row_changes(dict(cohort_rows(old)), dict(cohort_rows(new))):
        rows.append((Message.of("cohort {name}", name=name), change))
    for name, column in new.columns.items():
        earlier = old.columns.get(name)
        if isinstance(column, NumericColumn):
            cuts, times = (earlier.cuts, earlier.time_grid) if isinstance(earlier, NumericColumn) else ((), ())
            rows += _point_changes(Message.of("cuts of {name}", name=name), cuts, column.cuts)
            rows += _point_changes(Message.of("survival times of {name}", name=name), times, column.time_grid)
    return rows


def _row_changes(before: Mapping[str, str], after: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    for name, text in after.items():
        if name not in before:
            yield name, Message.of("{definition} (new)", definition=text)
        elif before[name] != text:
            yield name, was(text, before[name])
    for name in before:
        if name not in after:
            yield name, Message.of("removed")


def was(now: object, before: object) -> str:
    """A changed value with its earlier one."""
    return Message.of("{now} (was: {before})", now=now, before=before)


def _point_changes(label: str, old: Sequence[float], new: Sequence[float]) -> list[tuple[str, str]]:
    """A definition shows only the first and last points, but moving any point slightly can isolate a row."""
    added = tuple(sorted({*new} - {*old}))
    removed = sorted({*old} - {*new})
    parts = []
    if len(added) > _ADDED_LISTED_MAX and (steps := grid_text(added)):
        parts.append(Message.of("adds {steps} (each is FROM:TO:STEP)", steps=steps))
    elif added:
        parts.append(Message.of("adds {points}", points=_points(added)))
    if len(removed) > _REMOVED_LISTED_MAX:
        parts.append(
            Message.of(
                "removes {count:,} points from {first:g} to {last:g}",
                count=len(removed),
                first=removed[0],
                last=removed[-1],
            )
        )
    elif removed:
        parts.append(Message.of("removes {points}", points=_points(removed)))
    return [(label, Message("; ").join(parts))] if parts else []


def _points(points: Sequence[float]) -> str:
    return ", ".join(repr(repr(point).removesuffix(".0")) for point in points)


def _definition(column: NumericColumn | CategoricalColumn) -> Iterator[str]:
    if column.expression:
        yield Message.of("derived as {expression}", expression=column.expression)
    if isinstance(column, CategoricalColumn):
        yield Message.of("levels {levels}", levels=_listed(column.levels))
        if column.r_class and not column.expression:
            yield Message.of("labels, not numbers")
        if column.open:
            yield Message.of("open (approvals add levels)")
        if column.checkbox:
            yield Message.of("checkbox (an empty cell means no)")
    elif column.identifier:
        yield Message.of("an identifier, only for cluster()")
    elif column.date:
        yield Message.of("date")
    else:
        if column.resolution is None:
            yield Message.of("numeric")
        else:
            yield Message.of("numeric in steps of {step:.15g}", step=column.resolution)
        if column.range:
            low, high = (repr(bound).removesuffix(".0") for bound in column.range)
            yield Message.of("range {low} to {high}", low=low, high=high)
        for points, noun in ((column.cuts, "cut"), (column.time_grid, "survival time")):
            if points:
                yield Message.of(
                    "{points} from {first:g} to {last:g}",
                    points=counted(len(points), noun),
                    first=points[0],
                    last=points[-1],
                )
        if column.time_unit:
            yield Message.of("landmarks in {unit}", unit=column.time_unit)
        if column.boundary_knots:
            yield Message.of("boundary knots {knots}", knots=" and ".join(map(repr, column.boundary_knots)))
        if column.exposure:
            yield Message.of("exposure")
    if column.missing:
        yield Message.of("missing: {codes}", codes=_listed(column.missing))
    yield from (f"{key} {text!r}" for key, text in column.model_dump(include={"label", "unit"}).items() if text)


def _listed(values: Sequence[str]) -> str:
    """Quoted where different lists would otherwise read the same."""
    return ", ".join(repr(value) if set(value) & set(",;'\"") else value for value in values)
