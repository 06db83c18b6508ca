"""Amendments: functions from a plan to a changed plan. All raise `AnalyticsError`."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from node.analytics.data.choices import NO_CHOICES, Choices, by_column
from node.analytics.data.column_names import time_unit
from node.analytics.data.column_readers import LevelReader, NumberReader, are_counts, means_missing
from node.analytics.data.draft import cohort_name
from node.analytics.data.grids import cut_points, parse_grid, parse_ranges
from node.analytics.data.other_level import takes_others
from node.analytics.data.reading import describe_suspected, read_columns, read_unchecked, suspected_codes
from node.analytics.data.values import (
    in_r_order,
    off_grid,
    resolution_of,
)
from node.analytics.errors import AnalyticsError
from node.analytics.spec.conditions import as_number
from node.analytics.spec.derived import declared_fields, parse_definitions, parse_with_derived, with_inputs
from node.analytics.spec.fields import is_name
from node.analytics.spec.level_texts import OTHER
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import ALL, SITE, CategoricalColumn, Column, NumericColumn, Plan, parse_plan
from node.base.messages import Message, is_warning, plain
from node.tables import TableSource
from node.tables.matcher import merged_spellings
from node.tables.read_as import AUTO_DETECT, ReadAs


def amend(
    plan: Plan,
    *,
    cohort: str | None = None,
    where: Sequence[str] = (),
    complete: Sequence[str] = (),
    levels: Sequence[str] = (),
    numeric: Sequence[str] = (),
    missing: Sequence[str] = (),
    cuts: Sequence[str] = (),
    time_grids: Sequence[str] = (),
    exposures: Sequence[str] = (),
    k: int | None = None,
    disclosure: str | None = None,
    dates: Sequence[str] = (),
    derive: Sequence[str] = (),
    ranges: Sequence[str] = (),
    epsilon: float | None = None,
) -> Plan:
    """Apply the options of `lepton study amend`, as they were typed."""
    guarantee = _guarantee(plan, disclosure, epsilon, k)
    if guarantee:
        # A new numeric column gets its range only in a later step.
        plan, disclosure = parse_plan(plan.model_dump(exclude=set(guarantee)) | {"disclosure": "exact"}), None
    if k is not None:
        plan = parse_plan(plan.model_dump() | {"k": k})
    if disclosure is not None:
        for name in plan.open_columns if disclosure == "guarded" else ():
            plan = _changed(plan, name, open=False)
        prints = plan.print_small_counts and disclosure == "exact"
        plan = parse_plan(plan.model_dump() | {"disclosure": disclosure, "print_small_counts": prints})
    for name in dates:
        if name in plan.columns and plan.columns[name].expression:
            raise AnalyticsError(f"{name!r} is derived, so its expression decides whether it is a date")
        plan = _replaced(plan, name, {"kind": "numeric", "date": True}) if not plan.is_date(name) else plan
    for name, expression in parse_definitions(derive).items():
        if name in plan.columns and not plan.columns[name].expression:
            raise AnalyticsError(f"{name!r} is a column of the data: give the derived column another name")
        labels = plan.columns[name].model_dump(include={"label"}) if name in plan.columns else {}
        plan = _replaced(plan, name, {"expression": expression, **labels})
    for name in numeric:
        plan = as_numeric(plan, name)
    for name, values in by_column("--level", "LEVEL", levels).items():
        plan = with_levels(plan, name, values)
    for name, values in by_column("--missing", "CODE", missing).items():
        plan = _changed(plan, name, missing=tuple(dict.fromkeys([*plan.column(name).missing, *values])))
    for key, flag, texts in (("cuts", "--cuts", cuts), ("time_grid", "--time-grid", time_grids)):
        for name, values in by_column(flag, "10,20,30", texts).items():
            column = plan.numeric(name)
            points = parse_grid(",".join(values))
            plan = _changed(plan, name, **{key: points})
            if key == "time_grid" and not column.time_grid and plan.disclosure == "guarded":
                plan = _changed(plan, name, time_unit=column.time_unit or time_unit(name, points))
    for name in exposures:
        plan.numeric(name)
        plan = _changed(plan, name, exposure=True)
    for name, bounds in parse_ranges(ranges).items():
        plan.numeric(name)
        plan = _changed(plan, name, range=bounds)
    if guarantee:
        plan = parse_plan(plan.model_dump(exclude={"print_small_counts"}) | guarantee)
    return with_cohort(plan, cohort, where, complete)[0] if cohort or where or complete else plan


def _guarantee(plan: Plan, disclosure: str | None, epsilon: float | None, k: int | None) -> dict[str, Any]:
    """The fields that make the amended plan private; none for another kind of study."""
    if disclosure is not None and (disclosure == "private") != (plan.disclosure == "private"):
        raise AnalyticsError(
            Message.error(
                "disclosure-fixed",
                "only a private study uses data with a privacy budget, so an amendment cannot change to or from "
                "`private`: draft another study with `{lepton study new}`",
            )
        )
    if plan.disclosure != "private":
        if epsilon is not None:
            raise AnalyticsError(Message.of("{--epsilon} applies only to a private study: remove it"))
        return {}
    if k is not None:
        raise AnalyticsError(Message.of("a private study adds noise instead of hiding small cells: remove {--k}"))
    fields = plan.model_dump(include={"disclosure", "epsilon", "delta", "unit"})
    return fields if epsilon is None else fields | {"epsilon": epsilon}


def with_cohort(plan: Plan, name: str | None, where: Sequence[str], complete: Sequence[str]) -> tuple[Plan, str]:
    """Add a cohort, and return its name too. Without a name, an equal cohort is reused."""
    columns = tuple(column for column in dict.fromkeys(complete) if column != SITE and plan.column(column))
    equal = [
        other
        for other, cohort in plan.cohorts.items()
        if (set(cohort.where), set(cohort.complete)) == (set(where), set(columns))
    ]
    if name is None:
        name = equal[0] if equal else cohort_name(plan.cohorts, where, columns)
    elif name in plan.cohorts and name not in equal:
        raise AnalyticsError(f"the study already has a different cohort {name!r}: choose another name")
    fields = plan.model_dump()
    fields["cohorts"].setdefault(name, {"where": tuple(where), "complete": columns})
    return parse_plan(fields), name


def only_columns(plan: Plan, columns: Sequence[str]) -> Plan:
    """The plan of a local query: its own columns, so that a typo in another one doesn't stop it, and all rows."""
    needed = with_inputs(plan, [name for name in columns if name != SITE and plan.column(name)])
    kept = {name: plan.columns[name] for name in needed}
    return parse_plan({"disclosure": plan.disclosure, "k": plan.k, "columns": kept, "cohorts": {ALL: {}}})


def with_levels(plan: Plan, name: str, levels: Sequence[str]) -> Plan:
    """Add levels, which makes a numeric column categorical. R's order is kept, unless the plan has its own."""
    column = plan.column(name)
    if column.expression:
        raise AnalyticsError(
            Message.of(
                "{name!r} is derived, so its expression decides its levels: change it with {--derive}", name=name
            )
        )
    old = column.levels if isinstance(column, CategoricalColumn) else ()
    last = (OTHER,) if OTHER in (*old, *levels) else ()
    old = tuple(level for level in old if level not in last)
    new = (*old, *in_r_order(dict.fromkeys(level for level in levels if level not in (*old, *last))))
    if isinstance(column, CategoricalColumn) and column.checkbox:
        return _changed(plan, name, levels=(*new, *last))
    ordered = in_r_order(new) if old == in_r_order(old) else new
    kept = column.model_dump(include={"missing", "label", "open", "r_class"})
    return _replaced(plan, name, {"kind": "categorical", "levels": (*ordered, *last), **kept})


def as_numeric(plan: Plan, name: str) -> Plan:
    """Make a column numeric, such as a count that had only 0 and 1 at the drafting site."""
    column = plan.column(name)
    if not isinstance(column, CategoricalColumn):
        return plan
    if texts := [level for level in column.levels if as_number(level) is None]:
        raise AnalyticsError(f"{name!r} cannot be numeric: its level {texts[0]!r} is not a number")
    return _replaced(plan, name, {"kind": "numeric", **column.model_dump(include={"missing", "expression", "label"})})


def fit_to_data(
    plan: Plan, source: TableSource, read_as: ReadAs = AUTO_DETECT, choices: Choices = NO_CHOICES
) -> tuple[Plan, tuple[str, ...]]:
    """Add the levels and refine the resolutions that a site's rows need. Also returns notes for its owner.

    A guarded study gets no level with fewer than k rows, because the plan is public.
    """
    if plan.disclosure == "private":
        raise AnalyticsError(
            Message.of(
                "a private study's plan must be public, so --data cannot add to it. Declare what it lacks with "
                "{--level}, {--range}, {--cuts} or {--missing}"
            )
        )
    rows, readers, _ = read_columns(source, plan, choices, read_as)
    suspected = suspected_codes(readers, choices, read_as)
    notes = [
        Message.note(
            "approval-will-stop",
            "your approval will stop: {problem}. Those are options of `{lepton study approve}`, where they stay "
            "private",
            problem=plain(problem),
        )
        for problem in describe_suspected(suspected)
    ]
    for name, reader in readers.items():
        if isinstance(reader, NumberReader) and reader.first_off_grid is not None:
            resolution = resolution_of(reader.values)
            # The new grid must contain the old one, which other sites fit.
            if resolution is not None and off_grid(np.array([reader.column.resolution]), resolution).any():
                resolution = None
            plan = _changed(plan, name, resolution=resolution)
            notes.append(
                f"{name}: " + (f"the resolution is now {resolution:g}" if resolution else "any number fits now")
            )
        if isinstance(reader, LevelReader) and reader.undeclared:
            plan = _with_levels_of(plan, reader, notes)
        # The drafting site may have had no values.
        if isinstance(reader, NumberReader) and not (
            reader.column.cuts or reader.column.identifier or reader.column.date
        ):
            is_suspected = np.isin(reader.values, [code.value for code in suspected if code.column == name])
            if cuts := cut_points(reader.values[~is_suspected], plan.k):
                plan = _changed(plan, name, cuts=cuts)
                notes.append(f"{name}: added cut points")
    if uncut := [name for name, own in plan.columns.items() if own.expression and _lacks_cuts(own)]:
        numbers = read_unchecked(source, plan, choices, read_as).frame.numbers
        for name in uncut:
            if cuts := cut_points(numbers[name][np.isfinite(numbers[name])], plan.k):
                plan = _changed(plan, name, cuts=cuts)
                notes.append(f"{name}: added cut points")
    return plan, (*filter(is_warning, rows.notes), *notes)


def _lacks_cuts(column: Column) -> bool:
    return isinstance(column, NumericColumn) and not (column.cuts or column.date)


def _with_levels_of(plan: Plan, reader: LevelReader, notes: list[str]) -> Plan:
    name = reader.name
    if problem := reader.coding_problem():
        notes.append(problem)
        return plan
    codes = [text for text in reader.undeclared if means_missing(text, reader.column, is_labelled=bool(reader.labels))]
    counts = merged_spellings(Counter({text: rows for text, rows in reader.undeclared.items() if text not in codes}))
    notes += [
        f"{name}: did not add {text!r}; if it means missing, approve with {option('--missing', name, text)}"
        for text in codes
    ]
    if are_counts(reader.column, counts, plan.k if plan.disclosure == "guarded" else 1):
        notes.append(f"{name}: numeric now, because it has numbers here that are not among its levels")
        return as_numeric(plan, name)
    common = [level for level, rows in counts.items() if plan.may_add_level(level, rows) and is_name(level)]
    if common:
        plan = with_levels(plan, name, common)
        notes.append(f"{name}: added {listed(common)}")
        if few := [level for level in common if counts[level] < plan.k]:
            notes.append(f"{name}: {describe_rare(few, plan.k)}")
        if (reference := plan.categorical(name).levels[0]) != reader.column.levels[0]:
            notes.append(f"{name}: the reference level is now {reference!r}")
    rare = [level for level in counts if level not in common]
    if rare and not takes_others(reader.column):
        notes.append(
            f"{name}: did not add {listed(rare)}, with fewer than {plan.k} rows here. Add a standard category with "
            f"{option('--level', name, rare[0])}, or approve with {option('--drop-undeclared', name)}"
        )
    return plan


def describe_rare(levels: Sequence[str], k: int) -> str:
    """The note on rare levels that an exact study lists."""
    return Message.of(
        "fewer than {k} rows here have {values}. All members can read the plan, so list only standard levels",
        k=k,
        values=listed(levels),
    )


def _changed(plan: Plan, name: str, **fields: Any) -> Plan:
    return _replaced(plan, name, plan.column(name).model_dump() | fields)


def _replaced(plan: Plan, name: str, column: Mapping[str, Any]) -> Plan:
    """The levels of derived columns follow those of their inputs."""
    columns = {other: declared_fields(plan, other) for other in plan.columns}
    return parse_with_derived(plan.model_dump() | {"columns": columns | {name: dict(column)}})
