"""Drafts a plan from one site's rows.

The plan goes on the ledger, so neither it nor its comments have a minimum or a maximum.
Only an exact study lists levels with fewer than k rows.
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.analytics.data.amending import describe_rare
from node.analytics.data.column_names import is_time, time_unit
from node.analytics.data.dates import has_dates
from node.analytics.data.draft import DATE, IDENTIFIER, Draft
from node.analytics.data.draft_limits import Fitted, fitted_plan, unpublished_plan
from node.analytics.data.drafted_cohorts import TIME_COLUMNS_MAX, draft_cohorts
from node.analytics.data.grids import cut_points, time_grid, value_range
from node.analytics.data.guesses import describe_merges, describe_undecided, may_be_value
from node.analytics.data.level_counts import count_levels, known_pair
from node.analytics.data.other_level import with_other
from node.analytics.data.persons import person_notes
from node.analytics.data.reading import require_readable
from node.analytics.data.values import (
    DIGIT_LEVELS_MAX,
    in_r_order,
    number_text,
    resolution_of,
)
from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import is_name
from node.analytics.spec.level_texts import OTHER
from node.analytics.spec.names import listed, option
from node.analytics.spec.plan import (
    ALL,
    K_DEFAULT,
    SITE,
    SITE_IS_RESERVED,
    CategoricalColumn,
    Cohort,
    Column,
    NumericColumn,
    parse_plan,
)
from node.analytics.spec.plan_columns import CODES_MAX, LEVELS_MAX
from node.base.column_names import MEASUREMENT_WORDS, is_named_as_count
from node.base.messages import Message
from node.tables import (
    DraftColumn,
    Rows,
    TableSource,
    as_text,
    column_names,
    find_missing_codes,
    open_rows,
    typed,
)
from node.tables.checkboxes import count_marks, is_checkbox
from node.tables.compact_dates import date_layout
from node.tables.identifiers import why_code, why_identifier
from node.tables.matcher import case_remarks
from node.tables.matching import match_names, name_words
from node.tables.missing_codes import find_codes_among_words
from node.tables.numbers import parse_numbers
from node.tables.persons import person_column_in, person_id_in, suspected_person_column
from node.tables.plausible_ranges import plausible_range
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.redcap import why_left_out
from node.tables.repeated_persons import repeated_persons_in
from node.tables.typed import widened
from node.tables.value_labels import PLACE_WORDS, is_nonresponse, with_event_last

SHARED_LEVELS_MAX = 12
"""A column with more levels is left out if some are rare: every site would need an amendment for it."""
SPARSE_VALUES = 20
"""A mostly empty column with fewer values says too little about its levels."""

_EXPOSURE_WORDS = frozenset({"exposure", "pyears", "pyrs", "py", "persontime", "personyears", "population"})


@dataclass(frozen=True, slots=True)
class _Entry:
    column: NumericColumn | CategoricalColumn | None
    comment: str = ""
    """Without a column, why it is left out."""
    missing_rows: int = 0
    notes: list[str] = field(default_factory=list)
    guess: str = ""
    undecided: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Column:
    info: DraftColumn
    cells: Any
    numbers: NDArray[np.float64]
    """NaN for anything but a number."""
    texts: Counter[str]
    """The number of rows with each value that is not a number."""
    counts: Counter[str]
    """The number of rows with each level; empty if there are too many."""
    markers: Counter[str]
    """The number of rows with each missing-value marker."""
    nonresponses: Mapping[float, str]
    """See `Rows.nonresponses`."""


def draft_plan(
    source: TableSource, read_as: ReadAs = AUTO_DETECT, k: int = K_DEFAULT, *, disclosure: str = "guarded"
) -> Draft:
    """Draft the plan of a study. Raises `TableError` and `AnalyticsError`."""
    if parse_plan({"disclosure": disclosure, "columns": {}, "cohorts": {ALL: {}}}).disclosure == "exact":
        return _exact_draft(source, read_as, k)
    return _guarded_draft(source, read_as, k)


def draft_for_private(source: TableSource, read_as: ReadAs, needed: Collection[str]) -> Draft:
    """What a private draft starts from. It reads values that don't fit as missing, so it needs no `(other)`."""
    rows, _, entries = _read(
        source, read_as, lambda column: _shared(column, K_DEFAULT, read_as.real_in(column.info.name))
    )
    return _draft(entries, unpublished_plan(_usable(source, entries), needed), rows.notes)


def _guarded_draft(source: TableSource, read_as: ReadAs, k: int) -> Draft:
    rows, table, entries = _read(source, read_as, lambda column: _guarded(column, k, read_as.real_in(column.info.name)))
    times = [
        name for name, entry in entries.items() if isinstance(entry.column, NumericColumn) and entry.column.time_grid
    ]
    for index, name in enumerate(times):
        if isinstance(column := entries[name].column, NumericColumn):
            grid = column.time_grid if index < TIME_COLUMNS_MAX else ()
            fields = {"time_grid": grid, "time_unit": time_unit(name, grid)}
            entries[name] = replace(entries[name], column=column.model_copy(update=fields))
    columns = _usable(source, entries)

    def cohorts_of(names: Collection[str]) -> dict[str, Cohort]:
        kept = {name: columns[name] for name in names}
        return draft_cohorts(kept, {name: entries[name].missing_rows for name in names}, rows.count)

    fitted = fitted_plan({"k": k, "complete_cases": True}, columns, (), cohorts_of)
    return _draft(entries, fitted, (*rows.notes, *person_notes(repeated_persons_in(table), k)))


def _guarded(summary: _Column, k: int, real: Collection[float]) -> _Entry:
    """An entry that every cell of the drafting site fits."""
    entry = _shared(summary, k, real)
    if isinstance(entry.column, CategoricalColumn):
        column = with_other(entry.column, summary.counts)
        codes = column.missing[len(entry.column.missing) :]
        return replace(entry, column=column, notes=[*_level_code_notes(codes), *entry.notes])
    if entry.column is None or not (texts := [text for text in summary.texts if text not in entry.column.missing]):
        return entry
    note = Message.of(
        "left out, because of {values}. Correct those cells, and draft again. If they mean missing, add the "
        "column to the study file, and approve with {missing}",
        values=listed(texts),
        missing=option("--missing", summary.info.name, texts[0]),
    )
    return _Entry(None, Message.of("it has text among its numbers"), notes=[note])


def _exact_draft(source: TableSource, read_as: ReadAs, k: int) -> Draft:
    rows, table, entries = _read(source, read_as, lambda column: _exact(column, k, read_as.real_in(column.info.name)))
    for name, entry in entries.items():
        if (
            entry.column is None
            and name != SITE
            and is_name(name)
            and has_dates(name, table[name], entry.comment == DATE)
        ):
            entries[name] = _Entry(NumericColumn(date=True), "only derived columns can use it; remove it if none does")
    ids, comment = person_id_in(table), IDENTIFIER
    # A guess must not replace a column that queries could use.
    if ids is None and (guess := suspected_person_column(table)) and entries[guess.name].column is None:
        ids, comment = guess.name, f"if it identifies persons whom no other site has, {IDENTIFIER}"
    if ids and ids != SITE and is_name(ids):
        entries[ids] = _Entry(NumericColumn(identifier=True), comment)
    person = person_column_in(table)
    fitted = fitted_plan({"disclosure": "exact", "k": k}, _usable(source, entries), [ids] if ids else [])
    return _draft(entries, fitted, (*rows.notes, *person_notes(person, k, is_exact=True)))


def _exact(summary: _Column, k: int, real: Collection[float]) -> _Entry:
    """Other sites may have more decimals and other levels, and must fit the column without an amendment."""
    entry, complete = _shared(summary, k, real), _shared(summary, 1, real)
    if isinstance(column := complete.column, CategoricalColumn):
        # Values that hardly repeat are free text or measurements.
        is_factor = len(column.levels) <= min(SHARED_LEVELS_MAX, summary.counts.total() // 3)
        has_codes = all(level.isdigit() and len(level) == 1 for level in column.levels)
        if is_factor and (has_codes or not isinstance(entry.column, NumericColumn)):
            rare = [level for level in column.levels if 0 < summary.counts[level] < k]
            is_telling = rare and not has_codes and not known_pair(column.levels)
            entry = replace(complete, notes=[*complete.notes, *([describe_rare(rare, k)] if is_telling else [])])
    if entry.column is None:
        return entry
    if isinstance(entry.column, NumericColumn):
        changes: dict[str, Any] = {"resolution": None, "time_grid": ()}
    else:
        # In a well-known pair, a third value is more likely another coding.
        changes = {"open": not known_pair(entry.column.levels) and {*entry.column.levels} != {"1", "2"}}
        if {*entry.column.levels} == {"0", "1"} and not (summary.counts["0"] and summary.counts["1"]):
            # One value says nothing about the others: a 1 may as well be the first of 1 and 2.
            is_first = not summary.counts["0"] and entry.column.levels == ("0", "1")
            changes = {"open": True, "levels": ("1",) if is_first else entry.column.levels}
    return replace(entry, column=entry.column.model_copy(update=changes))


def local_plan(
    source: TableSource, read_as: ReadAs = AUTO_DETECT, factors: Collection[str] = (), names: Sequence[str] = ()
) -> Draft:
    """The plan for a query on a local file, which nobody else sees. Raises `TableError` and `AnalyticsError`.

    It has every level and guesses no numeric missing code. Each numeric column may be a time or an exposure, and is
    categorical only if it has just 0 and 1, or is one of the `factors`. Columns are spelled as in `names`.
    """
    spellings = match_names(names, column_names(source, read_as)) if names else {}
    own_factors = {*factors, *(own for own, name in spellings.items() if name in factors)}
    *_, entries = _read(source, read_as, lambda column: _local(column, column.info.name in own_factors))
    entries = {spellings.get(name, name): entry for name, entry in entries.items()}
    return _draft(entries, unpublished_plan(_usable(source, entries), names), ())


def _read(
    source: TableSource, read_as: ReadAs, judge: Callable[[_Column], _Entry]
) -> tuple[Rows, Any, dict[str, _Entry]]:
    rows = open_rows(source, in_memory=True, for_analysis=True, read_as=read_as)
    require_readable(rows, source)
    table = pa.Table.from_batches([batch.cells for batch in rows.batches])
    entries = {}
    for name in rows.names:
        cells = widened(table[name].combine_chunks())
        why_not = why_left_out(rows, name) if name in rows.unusable else _why_unusable(name, cells, rows.types[name])
        if why_not:
            entries[name] = _Entry(None, why_not)
        else:
            column = _summarize(name, cells, rows)
            entries[name] = _checkbox(column) or _with_merges(judge(column), cells)
    return rows, table, entries


def _usable(source: TableSource, entries: Mapping[str, _Entry]) -> dict[str, Column]:
    """The columns that a plan could have. Raises `AnalyticsError` if there is none."""
    columns = {name: entry.column for name, entry in entries.items() if entry.column is not None}
    if not columns:
        reasons = "; ".join(f"{name!r}: {entry.comment}" for name, entry in list(entries.items())[:3])
        raise AnalyticsError(f"{source.name} has no column that a study can use ({reasons})")
    return columns


def _draft(entries: Mapping[str, _Entry], fitted: Fitted, notes: tuple[str, ...]) -> Draft:
    entries = {name: entry for name, entry in entries.items() if name not in fitted.left_out}
    left_out = {name: entry.comment for name, entry in entries.items() if entry.column is None}
    return Draft(
        fitted.plan,
        {name: entries[name].comment for name in fitted.plan.columns if entries[name].comment},
        {**left_out, **fitted.left_out},
        (
            *notes,
            *fitted.notes,
            *(
                Message.finding("draft-assumes", "{column}: {assumption}", column=name, assumption=note)
                for name, entry in entries.items()
                for note in entry.notes
            ),
            *(
                Message.finding("column-left-out", "left out {column!r}: {reason}", column=name, reason=reason)
                for name, reason in left_out.items()
            ),
        ),
        guesses={name: entry.guess for name, entry in entries.items() if entry.guess},
        undecided={name: entry.undecided for name, entry in entries.items() if entry.undecided},
    )


def _why_unusable(name: str, cells: Any, arrow_type: str) -> str:
    if name == SITE:
        return SITE_IS_RESERVED
    if not is_name(name):
        return Message.of("its name is too long or has a control character; rename it")
    if arrow_type.startswith(("date", "time")):
        return DATE
    if as_text(cells.drop_null()[:1]).null_count or cells.null_count == len(cells):
        return Message.of("it has no numbers or text here; declare it if other sites have it")
    return ""


def _summarize(name: str, cells: Any, rows: Rows) -> _Column:
    numbers, at = parse_numbers(cells)
    invalid = pc.value_counts(as_text(cells.take(at)))
    texts = Counter(dict(zip(invalid.field("values").to_pylist(), invalid.field("counts").to_pylist(), strict=True)))
    kind = "text" if texts else "number" if (np.abs(numbers - np.rint(numbers)) > 0).any() else "integer"
    labels = rows.value_labels.get(name, {})
    info = DraftColumn(name, len(cells) - cells.null_count, cells.null_count, types=[kind], value_labels=labels)
    info.markers = rows.markers.get(name, ())
    info.most = None if texts else float(np.nanmax(numbers))
    return _Column(info, cells, numbers, texts, *count_levels(cells), rows.nonresponses.get(name, {}))


def _checkbox(column: _Column) -> _Entry | None:
    if not is_checkbox(column.info.name, column.cells, column.info.markers):
        return None
    entry = CategoricalColumn(levels=known_pair(column.counts) or ("no", "yes"), checkbox=True)
    comment = "a mark means yes, and an empty cell means no; if it means unknown, remove `checkbox`"
    guess = count_marks(column.cells).assumption
    return _Entry(entry, comment, notes=[guess], guess=guess)


def _with_merges(entry: _Entry, cells: Any) -> _Entry:
    if not isinstance(entry.column, CategoricalColumn) or not (guess := describe_merges(entry.column, cells)):
        return entry
    comment = "; ".join(filter(None, [entry.comment, "some levels have several spellings here"]))
    note = Message.of("{guess}; if they differ, list each in `levels`", guess=guess)
    return replace(entry, comment=comment, notes=[*entry.notes, note], guess=guess)


def _local(column: _Column, is_factor: bool) -> _Entry:
    numbers, counts, markers = column.numbers, column.counts, column.markers
    is_numeric = 2 * column.texts.total() < column.info.values
    if is_numeric and not is_factor and not (counts and known_pair(counts)):
        return _Entry(
            NumericColumn(
                resolution=resolution_of(numbers),
                cuts=cut_points(numbers, 1),
                exposure=True,
                boundary_knots=value_range(numbers),
            ),
            DATE if date_layout(column.info, column.cells) else "",
        )
    if not counts or not all(map(is_name, counts)):
        return _Entry(None, f"it has more than {LEVELS_MAX} values, or free text")
    levels = _ordered(column.info, known_pair(counts) or in_r_order(counts))
    return _Entry(CategoricalColumn(levels=levels, missing=tuple(markers)))


def _shared(summary: _Column, k: int, real: Collection[float]) -> _Entry:
    column, cells, numbers = summary.info, summary.cells, summary.numbers
    texts, counts, markers = summary.texts, summary.counts, summary.markers
    if date_layout(column, cells):
        return _Entry(None, DATE)
    # Days of follow-up are often all distinct.
    may_identify = column.type != "number" and not is_time(column.name)
    if may_identify and _is_identifier(column, cells):
        return _Entry(None, Message.of("probably an identifier"))
    # Words such as "unknown" may fill most of a column of measurements.
    has_measurements = 0 < len(texts) <= 2 and len(np.unique(numbers)) > SHARED_LEVELS_MAX
    if 2 * texts.total() >= column.values and not has_measurements:
        codes = _codes_among_labels(summary, real)
        return _categorical(column, counts - codes, markers + codes, k)
    found = find_missing_codes(column.name, numbers, real=real, labelled=summary.nonresponses)
    suspected = {number_text(code.value): code.rows for code in found}
    # A 9 after the levels 1 and 2 is a missing code.
    codes = Counter({text: rows for text, rows in counts.items() if text in suspected})
    levels = counts - codes
    is_sparse = column.values < min(column.missing, SPARSE_VALUES)
    if levels and not texts and not is_sparse:
        # A column of zeros is a flag that is never set, unless it has a unit: then it was not measured here.
        is_unmeasured = len(levels) == 1 and (codes or MEASUREMENT_WORDS & set(name_words(column.name)))
        if known_pair(levels) and not is_unmeasured:
            return _categorical(column, levels, markers + codes, k)
        digits = in_r_order(levels)
        are_codes = 1 < len(digits) <= DIGIT_LEVELS_MAX and "".join(digits) in "0123456"[: len(digits) + 1]
        if min(levels.values()) >= k and not is_named_as_count(column.name):
            if are_codes:
                return _categorical(column, levels, markers + codes, k)
            if len(counts) == 2 and min(counts.values()) >= k:
                return _categorical(column, counts, markers, k)
    if why_code(column, cells):
        return _categorical(column, counts, markers, k)
    return _numeric(column, numbers, texts, suspected, k)


def _codes_among_labels(summary: _Column, real: Collection[float]) -> Counter[str]:
    """The rows of each label such as "Refused", and of each missing code without a label."""
    if not summary.info.value_labels:
        return Counter()
    texts = [label for code, label in summary.nonresponses.items() if code not in real]
    answers = {text: rows for text, rows in summary.counts.items() if text not in texts}
    texts += [str(code.value) for code in find_codes_among_words(summary.info.name, answers, real=real)]
    return Counter({text: rows for text, rows in summary.counts.items() if text in texts})


def _is_identifier(column: DraftColumn, cells: Any) -> bool:
    # Whole numbers that are too long for an integer, or that have an exponent, are not of the type integer.
    if column.type == "integer" and pc.any(typed("integer", cells)[1]).as_py():
        is_digits = pc.all(pc.match_substring_regex(as_text(cells), "^-?[0-9]+$")).as_py()
        column = replace(column, types=["number" if is_digits else "text"])
    return bool(why_identifier(column, cells, pc.count_distinct(cells).as_py()))


def _numeric(
    column: DraftColumn, numbers: NDArray[np.float64], texts: Counter[str], suspected: Mapping[str, int], k: int
) -> _Entry:
    is_duration = is_time(column.name)
    words = {text: rows for text, rows in texts.items() if not any(map(str.isdigit, text)) and is_name(text)}
    numbers = np.where(np.isin(numbers, [float(code) for code in suspected]), np.nan, numbers)
    undecided = tuple(code for code, rows in suspected.items() if rows < k and may_be_value(float(code), numbers))
    # A rare word could be a name. A distant code or "unknown" is nobody's value.
    codes = [code for code in suspected if code not in undecided]
    codes = [*codes, *(word for word, rows in words.items() if rows >= k or is_nonresponse(word))][:CODES_MAX]
    is_exposure = is_duration or bool(_EXPOSURE_WORDS & set(name_words(column.name)))
    entry = NumericColumn(
        range=plausible_range(column.name, numbers, k),
        resolution=resolution_of(numbers),
        cuts=cut_points(numbers, k),
        time_grid=time_grid(numbers, k) if is_duration else (),
        exposure=is_exposure and not (numbers <= 0).any(),
        missing=tuple(codes),
    )
    comment = ""
    if codes:
        template = "{codes} probably means missing; if it is a value, remove it from `missing`"
        comment = Message.of(template, codes=listed(codes))
    notes = [*filter(None, [comment]), *(describe_undecided(column.name, code) for code in undecided)]
    return _Entry(entry, comment, int(np.isnan(numbers).sum()), notes, undecided=undecided)


def _categorical(column: DraftColumn, counts: Counter[str], markers: Counter[str], k: int) -> _Entry:
    common = [level for level, rows in counts.items() if rows >= k and is_name(level)]
    levels = _ordered(column, known_pair(counts) or in_r_order(common))
    rare = [] if known_pair(counts) else [level for level in counts if level not in common]
    if not levels or 2 * sum(counts[level] for level in rare) > counts.total():
        return _Entry(None, Message.of("free text, or too many rare values"))
    if rare and len(counts) > SHARED_LEVELS_MAX:
        note = Message.of(
            "left out, because other sites may have other values. If the categories are standard, add the column "
            "to the study file, with: levels = {levels}",
            levels=json.dumps([*levels, OTHER], ensure_ascii=False),
        )
        return _Entry(None, Message.of("it has many levels, and some are rare"), notes=[note])
    if (
        not 1 < len(counts) <= DIGIT_LEVELS_MAX
        and not known_pair(counts)
        and PLACE_WORDS & set(name_words(column.name)[-1:])
    ):
        return _Entry(
            None, Message.of("other sites probably have other places; to use it, declare the levels of all sites")
        )
    codes = tuple(markers)
    notes = _level_code_notes(codes)
    if unknown := [level for level in levels if is_nonresponse(level)]:
        template = "{values} may mean missing; if so, move it from `levels` to `missing`"
        notes.append(Message.of(template, values=listed(unknown)))
    notes += case_remarks(levels)
    comment = "; ".join(notes)
    if rare:
        every = _ordered(column, in_r_order(counts))
        notes.append(
            Message.of(
                "did not list {values}, with fewer than {k} rows here. If the categories are standard, "
                "write: levels = {levels}",
                values=listed(rare),
                k=k,
                levels=json.dumps(every, ensure_ascii=False),
            )
        )
    entry = CategoricalColumn(levels=levels, missing=codes)
    return _Entry(entry, comment, column.missing + markers.total(), notes)


def _level_code_notes(codes: Sequence[str]) -> list[str]:
    if not codes:
        return []
    return [Message.of("{codes} probably means missing; if it is a level, move it to `levels`", codes=listed(codes))]


def _ordered(column: DraftColumn, levels: tuple[str, ...]) -> tuple[str, ...]:
    return with_event_last(levels, column.value_labels)
