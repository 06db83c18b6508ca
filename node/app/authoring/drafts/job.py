"""Drafts a job file from a table or a schema, for the proposer to edit.

The draft explains why each excluded column was left out. Statistics about the rows appear only in comments, which are
not published. The daemon never imports this module, because it reads raw data.
"""

import shlex
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from functools import cache, partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow.compute as pc

from node.app.authoring.drafts.codes import Codes, code_notes, take_codes, with_codes, with_date_warnings
from node.app.authoring.drafts.columns import (
    Input,
    categorical,
    from_cells,
    from_schema,
    identifier_reason,
    markers_to_missing,
    with_range,
    with_zone,
    without_unsafe_text,
)
from node.app.authoring.drafts.drafters import drafter_for
from node.app.authoring.drafts.errors import JobDraftError
from node.app.authoring.drafts.labels import label_from_cells, label_from_schema, time_label
from node.app.authoring.drafts.leakage import without_leaks
from node.app.authoring.drafts.limits import fitted_plan, require_short_names
from node.app.authoring.drafts.privacy import disclosure_findings, unit_notes
from node.app.authoring.drafts.series import Log, SeriesOptions, SeriesPlan, plan_series, read_log
from node.app.authoring.drafts.settings import Problem
from node.app.authoring.drafts.text import job_text
from node.base.messages import Message, has_code
from node.base.read_hints import zone_choice
from node.learning.data.parsing import select_rows
from node.learning.data.table import joined
from node.learning.spec.families import TABULAR, Family, Feature
from node.learning.spec.recipe import SURVIVAL_NOT_PRIVATE
from node.ledger.contracts.schemas import SchemaColumn
from node.tables import (
    Batch,
    DraftColumn,
    PersonColumn,
    ReadAs,
    Rows,
    SuspectedCode,
    TableSource,
    as_text,
    code_hints,
    describe_codes,
    draft_columns,
    file_source,
    open_rows,
    parse_read_as,
    plain,
)
from node.tables.checkboxes import is_checkbox
from node.tables.layout import is_number
from node.tables.matcher import case_remarks
from node.tables.matching import match_names
from node.tables.persons import count_ids, person_column_in, suspected_person_column
from node.tables.raw import Numbers
from node.tables.redcap import why_left_out
from node.tables.repeated_names import require_unambiguous

TREES_ROWS_MIN: Final = 3_000
"""Trees are suggested for tables with more rows. Smaller ones don't gain from them."""
TREES_SUGGESTION: Final = Message.finding(
    "trees-may-suit",
    "On a table of this size, gradient-boosted trees are often more accurate. To draft them, add --model trees. Their "
    "histograms reveal more about your rows than this job's updates do; see docs/tabular.md#know-what-trees-reveal.",
)
_NO_SERIES: Final = SeriesOptions()


@dataclass(frozen=True, slots=True)
class JobDraft:
    """A job file to be edited."""

    inputs: tuple[Input, ...]
    """All columns except the label, including the excluded ones. `plan` may exclude more."""
    notes: tuple[str, ...]
    """How the file was read, and warnings about its columns."""
    rows: int | None
    """None for a schema."""
    label: Input
    """The column to predict; `boolean` for a column of 0 and 1."""
    event: str | None = None
    """The event column of a survival job, whose `label` is the time."""
    family: Family = TABULAR
    read_as: tuple[str, ...] = ()
    """The hints that are not part of the job, so that checks and approvals of the same file need them again."""
    persons: PersonColumn | None = None
    """The unit of a private job: the group, or else the column of person ids, if persons have several rows."""
    suspect: Callable[[], PersonColumn | None] = field(default=lambda: None, compare=False)
    """Looks for another column that may hold repeating ids. Only a private job needs that."""
    log: Log = field(default_factory=Log)
    is_linear: bool = False
    """Whether the proposer chose a linear model, whatever the table's size."""

    @property
    def options(self) -> str:
        """`read_as` as shell-quoted options."""
        words = []
        for hint in self.read_as:
            name, _, value = hint.partition("=")
            words += [f"--{name}", value] if name in ("missing", "real") else ["--read-as", hint]
        return shlex.join(words)

    @property
    def private_inputs(self) -> tuple[Input, ...]:
        """The inputs of a private job. A recipe rejects its unit as an input, so the draft offers no entry for it."""
        unit = self.persons.name if self.persons else None
        reason = Message.of("it identifies persons, and is the privacy unit")
        return tuple(Input(column.name, why_not=reason) if column.name == unit else column for column in self.inputs)

    def findings(self, *, is_private: bool = False) -> list[str]:
        """What the proposer must know, or accept, before the file is written. Raises `JobDraftError`."""
        plan = self.plan(is_private=is_private)
        notes = [*self.notes, *plan.notes, *plan.limit_notes]
        if not is_private:
            return [*notes, TREES_SUGGESTION] if self.suits_trees else notes
        notes += unit_notes(self.persons, self.suspect)
        if self.rows is not None:
            notes += disclosure_findings([self._published(self.label, is_private=True), *plan.inputs])
        return notes

    @property
    def suits_trees(self) -> bool:
        """Whether trees would probably be more accurate than the drafted model."""
        is_default = self.family is TABULAR and not self.is_linear
        return is_default and self.event is None and (self.rows or 0) > TREES_ROWS_MIN

    def plan(self, *, is_private: bool = False) -> SeriesPlan:
        """The job's final inputs, its split and its history features. Raises `JobDraftError`."""
        inputs = self.private_inputs if is_private else self.inputs
        unit = self.persons.name if is_private and self.persons else None

        def plan_of(columns: Sequence[Input]) -> SeriesPlan:
            plan = plan_series(self.log, self.label, columns, is_private=is_private, unit=unit)
            return replace(plan, inputs=tuple(self._published(one, is_private=is_private) for one in plan.inputs))

        label = self._published(self.label, is_private=is_private)
        return fitted_plan(label, inputs, self.log.options.needed, plan_of)

    def _published(self, column: Input, *, is_private: bool) -> Input:
        """A private job has its ranges. Series differ in scale, so their values say little about their unit."""
        if is_private:
            return replace(with_range(column), typical=None, open=False)
        return column if self.log.options.time is None else replace(column, typical=None)

    def text(self, *, source: str, out: str, name: str, purpose: str, epsilon: float | None = None) -> str:
        """The file's content. With `epsilon`, the job is differentially private."""
        require_options(self.family, epsilon=epsilon)
        if epsilon is not None and self.event is not None:
            raise JobDraftError(Message.of("{reason}; draft it without --epsilon", reason=SURVIVAL_NOT_PRIVATE))
        label = self._published(self.label, is_private=epsilon is not None)
        plan = self.plan(is_private=epsilon is not None)
        taken = [column for column in plan.inputs if column.is_taken]
        if plan.history is not None:
            taken += [Input(feature.name, "numeric") for feature in plan.history.derived(label.name)]
        persons = self.persons.persons if self.persons else None
        problem = Problem(label, taken, self.rows, self.event is not None, epsilon, persons, self.is_linear)
        return job_text(
            label,
            plan,
            drafter_for(self.family).settings(problem),
            event=self.event,
            source=source,
            out=out,
            name=name,
            purpose=purpose,
            epsilon=epsilon,
            persons=self.persons,
            options=self.options,
        )


def require_options(family: Family, *, event: str | None = None, epsilon: float | None = None) -> None:
    """Raise `JobDraftError` for an option that the family does not support."""
    for feature, option, value in ((Feature.SURVIVAL, "--event", event), (Feature.PRIVACY, "--epsilon", epsilon)):
        if value is not None:
            advice = f"draft the job without --model {family.name} or without {option}"
            family.require(feature, partial(_unsupported, feature), advice=advice)


def _unsupported(feature: Feature, text: str) -> JobDraftError:
    """The code lets the dashboard name its own controls."""
    if feature is Feature.SURVIVAL:
        return JobDraftError(Message.error("draft-lacks-survival", "{reason}", reason=text))
    return JobDraftError(Message.error("draft-lacks-privacy", "{reason}", reason=text))


def draft_from_rows(
    path: Path,
    label: str,
    *,
    event: str | None = None,
    family: Family = TABULAR,
    series: SeriesOptions = _NO_SERIES,
    read_as: Sequence[str] = (),
    progress: Callable[[int], None] = lambda _bytes: None,
) -> JobDraft:
    """Draft a job from a table file. Raises `JobDraftError`, `TableError`."""
    require_options(family, event=event)
    source = file_source(path)
    choice = parse_read_as(read_as)
    rows, label, event = _open(path.name, source, choice, label, event)
    series = series.resolved(partial(_column_named, path.name, names=rows.names), label, event)
    require_short_names(label, event, series.group, *series.needed)
    table, numbers = _load(path, rows, progress)
    table, codes = _take_target_codes(table, rows, choice, [name for name in (label, event) if name])
    examine = partial(read_log, table, numbers, series)  # Unlabelled rows are history too.
    target_codes = [code for found in codes.values() for code in found]
    table, numbers, label_notes = _labelled(table, numbers, list(codes), target_codes)
    for name in (name for name in rows.names if name not in (label, event)):
        # As an input's category, "Refused" does no harm.
        nonresponses = {} if name in rows.value_labels else rows.nonresponses.get(name, {})
        table, codes[name] = take_codes(table, name, rows.types[name], choice, nonresponses)
    batches = (Batch(numbers[:0], cells, (), 0) for cells in table.to_batches())
    seen = {column.name: column for column in draft_columns(replace(rows, batches=batches))}
    if event is None:
        predicted = label_from_cells(seen[label], plain(table[label].combine_chunks()), codes[label])
    else:
        predicted = time_label(label, event, table, numbers)
        # A survival label has no `missing` list, so each member declares its own codes.
        read_as = (*read_as, *code_hints([f"{code.column}={code.value}" for code in target_codes]))
    features = {name: column for name, column in seen.items() if name not in (label, event)}
    persons = person_column_in(table.select(list(features)))
    drafter = drafter_for(family)
    inputs = _inputs(
        features, table, codes, persons, is_survival=event is not None, splits_values=drafter.splits_values
    )
    inputs = _as_read(inputs, rows, table, codes, zone_choice(read_as))
    # A date has no `missing` list either.
    dated = [column.name for column in inputs if column.kind == "date"]
    read_as = (*read_as, *code_hints([f"{name}={code.value}" for name in dated for code in codes[name]]))
    inputs, date_notes = with_date_warnings(list(map(without_unsafe_text, inputs)), table, source.kind)
    targets = [predicted] if event is None else [predicted, Input(event, "boolean")]
    # A forecast lags its other inputs, so they cannot give the label away.
    current = rows.names if series.horizon is None else series.known
    inputs, leak_notes = without_leaks(inputs, targets, table, set(current) - {series.group, series.time})
    notes = (
        *_relevant_notes(rows.notes, [*inputs, predicted]),
        *code_notes([*target_codes, *(code for column in inputs if column.is_taken for code in codes[column.name])]),
        *label_notes,
        *(_checkbox_note(column) for column in inputs if column.checkbox),
        *_case_notes([predicted, *inputs]),
        *date_notes,
        *leak_notes,
    )
    kept = drafter.inputs(inputs)
    if not family.supports(Feature.TRANSFORM):
        kept = tuple(replace(column, transform="") for column in kept)
    suspect = cache(lambda: suspected_person_column(table.select(list(features))))
    log = examine([target.name for target in targets], dated)
    unit = persons if series.group is None else count_ids(series.group, table)
    return JobDraft(
        kept, notes, table.num_rows, predicted, event, family, tuple(read_as), unit, suspect=suspect, log=log
    )


def _open(
    file: str, source: TableSource, choice: ReadAs, label: str, event: str | None
) -> tuple[Rows, str, str | None]:
    """The file's rows, and the label and the event as it spells them. Raises `JobDraftError`, `TableError`."""
    rows = open_rows(source, in_memory=True, for_analysis=True, read_as=choice)
    require_unambiguous(file, [name for name in (label, event) if name and name not in rows.names], rows.repeated)
    label = _column_named(file, label, rows.names)
    event = _event_named(file, event, label, rows.names)
    if why := rows.unusable.get(label) or rows.unusable.get(event or ""):
        raise JobDraftError(why)
    if event is not None and rows.value_labels:
        rows = open_rows(source, numbers=(label, event), in_memory=True, for_analysis=True, read_as=choice)
    return rows, label, event


def _take_target_codes(table: Any, rows: Rows, choice: ReadAs, targets: Sequence[str]) -> tuple[Any, dict[str, Codes]]:
    """The table without the targets' missing-value codes, and those codes. Raises `JobDraftError`."""
    codes: dict[str, Codes] = {}
    for name in targets:
        table, codes[name] = take_codes(table, name, rows.types[name], choice, rows.nonresponses.get(name, {}))
        if not codes[name] and is_checkbox(name, plain(table[name].combine_chunks()), rows.markers.get(name, ())):
            raise JobDraftError(
                Message.of(
                    "cannot predict {column}: it looks like a checkbox, but an empty label or event means unknown. If "
                    'it means no here, fill in the empty cells with {lepton data convert} (type = "checkbox")',
                    column=name,
                )
            )
    return table, codes


def _as_read(inputs: Sequence[Input], rows: Rows, table: Any, codes: Mapping[str, Codes], zone: str) -> list[Input]:
    """Record how the file was read: its unusable columns, its zone, and its markers and codes for missing values."""
    recorded = []
    for column in inputs:
        name, entry = column.name, column
        if name in rows.unusable:
            entry = Input(name, why_not=why_left_out(rows, name))
        if zone and entry.kind == "date":
            entry = with_zone(entry, zone)
        if entry.kind == "categorical":
            # Training does not detect missing-value markers in categorical columns, so the draft lists them.
            entry = markers_to_missing(entry, _texts(table[name], rows.markers[name]))
        recorded.append(with_codes(entry, codes[name]))
    return recorded


def _load(path: Path, rows: Rows, progress: Callable[[int], None]) -> tuple[Any, Numbers]:
    """All cells as a `pyarrow.Table`, and the row numbers. Raises `JobDraftError`."""
    batches = []
    for batch in rows.batches:
        if batch.broken:
            raise JobDraftError(
                Message.of(
                    "{file}, row {row}: {reason}",
                    file=path.name,
                    row=batch.broken[0].row,
                    reason=batch.broken[0].reason,
                )
            )
        batches.append(batch)
        progress(batch.read_bytes)
    if not any(len(batch.cells) for batch in batches):
        raise JobDraftError(Message.of("{file} has no rows after the header", file=path.name))
    return joined(batches)


def _labelled(
    table: Any, numbers: Numbers, targets: Sequence[str], codes: Sequence[SuspectedCode]
) -> tuple[Any, Numbers, list[str]]:
    """The rows that training will use, with a note if it will exclude any. Raises `JobDraftError`."""
    kept = np.logical_and.reduce([np.asarray(plain(table[name].combine_chunks()).is_valid()) for name in targets])
    subject = " or ".join(targets)
    if not kept.any():
        cause = "; " + describe_codes(codes) if codes else ""
        raise JobDraftError(
            Message.of("cannot use {column} as the label: all values are missing{cause}", column=subject, cause=cause)
        )
    template = "training will exclude {count:,} of {total:,} rows, in which {label} is missing"
    note = Message.finding("draft-unlabelled", template, count=len(kept) - kept.sum(), total=len(kept), label=subject)
    return *select_rows(table, numbers, kept), [] if kept.all() else [note]


def _inputs(
    columns: Mapping[str, DraftColumn],
    table: Any,
    codes: Mapping[str, Codes],
    persons: PersonColumn | None,
    *,
    is_survival: bool,
    splits_values: bool,
) -> list[Input]:
    inputs = []
    for name, column in columns.items():
        # Standardizing a rare flag weakens the weight decay on it, and a Cox model with few events then overfits.
        # But a boolean column has no `missing` list.
        keeps_flags = is_survival and not codes[name]
        entry = from_cells(
            column, plain(table[name].combine_chunks()), keeps_flags=keeps_flags, splits_values=splits_values
        )
        if codes[name] and not column.values:
            listed = ", ".join(str(code.value) for code in codes[name])
            entry = replace(
                entry, why_not=Message.of("it has nothing but suspected missing-value codes ({codes})", codes=listed)
            )
        if entry.kind == "boolean" and codes[name]:
            entry = categorical(column, dict(sorted((column.counts or {}).items())))
        if persons is not None and name == persons.name and entry.is_taken:
            evidence = Message.of(
                "by its name; {count:,} values in {rows:,} rows", count=persons.persons, rows=persons.rows
            )
            entry = Input(name, why_not=identifier_reason(name, evidence, repeats=True))
        inputs.append(entry)
    return inputs


def draft_from_schema(
    schema: str,
    columns: Sequence[SchemaColumn],
    label: str,
    event: str | None = None,
    *,
    family: Family = TABULAR,
    series: SeriesOptions = _NO_SERIES,
) -> JobDraft:
    """Draft a job from a schema. Raises `JobDraftError`."""
    require_options(family, event=event)
    names = [column.name for column in columns]
    label = _column_named(schema, label, names)
    event = _event_named(schema, event, label, names)
    series = series.resolved(partial(_column_named, schema, names=names), label, event)
    log = Log(series, why_no_cadence="a schema has no time step. Draft the job from a table")
    targets = {column.name: label_from_schema(column) for column in columns if column.name in (label, event)}
    if event is not None and targets[label].kind != "numeric":
        raise JobDraftError(f"cannot use {label} as the time: it is not numeric in the schema")
    if event is not None and targets[event].kind == "categorical":
        raise JobDraftError(f"cannot use {event} as the event: it must be 1 (observed) or 0 (censored)")
    inputs = [from_schema(column) for column in columns if column.name not in targets]
    unit = None if series.group is None else PersonColumn(series.group, persons=0, rows=0, missing=0)
    return JobDraft(tuple(inputs), (), None, targets[label], event, family, persons=unit, log=log)


def _relevant_notes(notes: Sequence[str], columns: Sequence[Input]) -> tuple[str, ...]:
    """Drop the advice on how to make a column numeric if its values, such as `2Story`, are drafted as categories."""
    categorical = {
        column.name for column in columns if column.kind == "categorical" and not any(map(is_number, column.categories))
    }
    return tuple(
        note for note in notes if not (has_code(note, "read-as-text") and Message(note).fields["column"] in categorical)
    )


def _checkbox_note(column: Input) -> str:
    return Message.finding("draft-checkbox", "column {column} is {how}", column=column.name, how=column.remarks[0])


def _case_notes(columns: Sequence[Input]) -> list[str]:
    taken = [column for column in columns if column.is_taken]
    return [
        Message.finding("draft-spellings", "column {column}: {remark}", column=one.name, remark=remark)
        for one in taken
        for remark in case_remarks((*one.categories, *one.rare))
    ]


def _column_named(where: str, label: str, names: Sequence[str]) -> str:
    """The column that matches `label`, as it is spelled in the data. Raises `JobDraftError`."""
    if matching := match_names([label], names):
        return next(iter(matching))
    closest = get_close_matches(label, names, n=1, cutoff=0)
    raise JobDraftError(
        Message.of(
            "{file} has no column {column}; the closest one is {closest}",
            file=where,
            column=repr(label),
            closest=repr(closest[0]),
        )
    )


def _event_named(where: str, event: str | None, label: str, names: Sequence[str]) -> str | None:
    if event is not None and (event := _column_named(where, event, names)) == label:
        raise JobDraftError(
            Message.of(
                "the label and the event are both {column}; the label must be the column with the time", column=label
            )
        )
    return event


def _texts(cells: Any, markers: Collection[str]) -> set[str]:
    """The distinct strings that a column has in the file."""
    return {*markers, *filter(None, pc.unique(as_text(plain(cells.combine_chunks()))).to_pylist())}
