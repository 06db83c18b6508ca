"""Drafts the plan of a private study.

Its columns, levels, missing codes and ranges are suggestions from one site's rows, which ε does not cover. So a private
study's file is invalid until its author confirms that they are public. Cuts and time grids follow from the ranges.
"""

from collections.abc import Sequence
from typing import Any

import numpy as np

from node.analytics.data.choices import NO_CHOICES
from node.analytics.data.column_names import is_time
from node.analytics.data.draft import Draft, require_epsilon
from node.analytics.data.draft_limits import fitted_plan, over_limit_notes
from node.analytics.data.drafting import draft_for_private
from node.analytics.data.grids import cuts_within, parse_ranges, times_within, wide_range
from node.analytics.data.persons import unit_notes
from node.analytics.data.reading import read_columns, suspected_codes
from node.analytics.errors import AnalyticsError
from node.analytics.spec.names import option, unknown
from node.analytics.spec.plan import CategoricalColumn, Column, NumericColumn, Plan
from node.base.messages import Message, has_code
from node.base.ml.accounting import DEFAULT_DELTA
from node.tables import TableSource, column_names, find_person_column, open_rows
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.redcap import ROWS_NOT_PERSONS

_VALUES_COPIED = "redcap-values-copied"
_NOT_COPIED = Message.of(
    "it belongs to another form or event in REDCap, and a private study doesn't copy values between rows. To use it, "
    "write the rows with {lepton data convert}, and draft and approve with those"
)


def draft_private_plan(
    source: TableSource,
    read_as: ReadAs = AUTO_DETECT,
    *,
    epsilon: float | None,
    delta: float | None = None,
    unit: str | None = None,
    ranges: Sequence[str] = (),
) -> Draft:
    """`ranges` are the values of `--range`. Raises `TableError` and `AnalyticsError`."""
    require_epsilon(epsilon)
    declared, names = parse_ranges(ranges), column_names(source, read_as)
    if strangers := [name for name in (*declared, *([] if unit is None else [unit])) if name not in names]:
        raise unknown("column", strangers[0], names)
    if unit in declared:
        raise AnalyticsError(
            Message.of("{unit} identifies persons, so it has no range: remove that {--range}", unit=unit)
        )
    needed = [name for name in (unit, *declared) if name]
    guarded = draft_for_private(source, read_as, needed)
    copied = _copied_columns(source, guarded, read_as)
    if unit in copied:
        raise AnalyticsError(Message.of("{unit} cannot be the unit: {reason}", unit=unit, reason=_NOT_COPIED))
    bounds = _suggested_ranges(source, guarded.plan, read_as) | declared
    columns: dict[str, Any] = {}
    comments, left_out = dict(guarded.comments), dict(guarded.left_out)
    for name in names:
        column = guarded.plan.columns.get(name)
        if name == unit:
            columns[name], comments[name] = NumericColumn(identifier=True), "the persons; no result shows these ids"
        elif name in copied:
            left_out[name] = _NOT_COPIED
        elif name in bounds:
            columns[name] = _numeric(name, column, *bounds[name])
        elif isinstance(column, CategoricalColumn):
            columns[name] = column
        elif column is not None:
            left_out[name] = Message.of(
                "too few values to suggest a range; pass {ranges}",
                ranges=Message.option(option("--range", name, "LOW,HIGH")),
            )
    left_out = {name: why for name, why in left_out.items() if name not in columns}
    guarantee = {"epsilon": epsilon, "delta": DEFAULT_DELTA if delta is None else delta, "unit": unit}
    fitted = fitted_plan({"disclosure": "private", **guarantee}, columns, needed)
    left_out |= fitted.left_out

    person = None if unit else find_person_column(source, read_as, any_name=True)
    inapplicable = ["column-left-out", _VALUES_COPIED]
    if unit is not None:
        inapplicable += ROWS_NOT_PERSONS
    notes = (
        *(note for note in guarded.notes if not has_code(note, *inapplicable)),
        *(
            Message.finding("column-left-out", "left out {column!r}: {reason}", column=name, reason=why)
            for name, why in left_out.items()
        ),
        *(note for note in fitted.notes if not has_code(note, "draft-over-limit")),
        *over_limit_notes(left_out),
        *unit_notes(person, is_draft=True),
        Message.of(
            "the draft's ranges, levels and missing codes come from your rows, and ε does not cover them. Replace them "
            "with public ones, such as a codebook's, or check that they are. Then set confirmed_public = true"
        ),
    )
    return Draft(fitted.plan, comments, left_out, notes)


def _copied_columns(source: TableSource, guarded: Draft, read_as: ReadAs) -> tuple[str, ...]:
    """The columns that the guarded draft filled from other rows. A private study reads them as empty."""
    if not any(has_code(note, _VALUES_COPIED) for note in guarded.notes):
        return ()
    return open_rows(source, for_analysis=True, read_as=read_as).copied


def _suggested_ranges(source: TableSource, plan: Plan, read_as: ReadAs) -> dict[str, tuple[float, float]]:
    readers = read_columns(source, plan, NO_CHOICES, read_as)[1]
    codes, ranges = suspected_codes(readers, NO_CHOICES, read_as), {}
    for name, reader in readers.items():
        if isinstance(reader.column, NumericColumn):
            values = np.asarray(reader.values, np.float64)
            is_code = np.isin(values, [code.value for code in codes if code.column == name])
            if bounds := wide_range(values[~is_code], plan.k):
                ranges[name] = bounds
    return ranges


def _numeric(name: str, drafted: Column | None, low: float, high: float) -> dict[str, Any]:
    grids = {"cuts": cuts_within(low, high), "time_grid": times_within(high) if is_time(name) and low >= 0 else ()}
    return {"kind": "numeric", "range": (low, high), "missing": () if drafted is None else drafted.missing, **grids}
