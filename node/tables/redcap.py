"""Chooses the rows of a REDCap export that a job or study reads.

REDCap writes one row for each record and event, and one more for each instance of a repeating form. Those rows belong
to different tables: each has values only in the columns of its own forms. Counted together, 120 patients with three
blood pressures each would be 480 observations. The export's own columns say which row is which.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from node.base.messages import Message
from node.base.read_hints import misread_warning
from node.tables.errors import TableError
from node.tables.matching import match_names, name_words
from node.tables.raw import Batch, listed
from node.tables.read_as import ReadAs
from node.tables.repeated_names import header_text
from node.tables.rows import Rows
from node.tables.typed import as_text, plain

ALL_FORMS: Final = "all"
ROWS_NOT_PERSONS: Final = ("redcap-events", "redcap-instances", "redcap-rows-repeat")
"""The codes of the findings that n counts rows. They don't apply to a study that has a unit."""
_ROLES: Final = {"event name": "event", "repeat instrument": "form", "repeat instance": "instance"}
_CHOICES_SHOWN: Final = 20

Mask = NDArray[np.bool_]


@dataclass(frozen=True, slots=True)
class KeyColumns:
    """The names of the columns that identify a row. An export has only those that its project needs."""

    record: str | None = None
    event: str | None = None
    form: str | None = None
    instance: str | None = None

    @property
    def names(self) -> list[str]:
        return [name for name in (self.record, self.event, self.form, self.instance) if name]


@dataclass(frozen=True, slots=True)
class Key:
    """A key column's distinct values, and each row's index into them, which is -1 for an empty cell."""

    values: Sequence[str]
    codes: NDArray[np.int64]

    def among(self, rows: Mask) -> list[str]:
        return [self.values[code] for code in np.unique(self.codes[rows]).tolist() if code >= 0]

    def at(self, position: int) -> tuple[str, ...]:
        """The value in one row, or none."""
        code = self.codes[position]
        return (self.values[code],) if code >= 0 else ()


@dataclass(frozen=True, slots=True)
class Keys:
    """The contents of the `KeyColumns`."""

    record: Key
    event: Key
    form: Key
    instance: Key


def key_columns(names: Sequence[str]) -> KeyColumns | None:
    """The key columns of a REDCap export with raw names or with labels; None for another table."""
    spelled = {name: " ".join(name_words(header_text(name))) for name in names}
    raw = _roles(spelled, "redcap ")
    if not (found := raw or _roles(spelled, "")):
        return None
    first = min(map(names.index, found.values()))
    # Other tables have an "Event Name" too. With labels, each form ends in "Complete?".
    is_labelled = {"form", "instance"} <= found.keys() or (first == 1 and "Complete?" in map(header_text, names))
    if not (raw or is_labelled):
        return None
    # REDCap puts its own columns right after the record id, whatever its name. Someone may have moved them since.
    usual = next((name for name, words in spelled.items() if words == "record id"), None)
    return KeyColumns(names[0] if first == 1 else usual, **found)


def _roles(spelled: Mapping[str, str], prefix: str) -> dict[str, str]:
    """The first column for each role. A later one is a field that happens to have that name."""
    first = {words: name for name, words in reversed(list(spelled.items()))}
    return {role: first[prefix + words] for words, role in _ROLES.items() if prefix + words in first}


def ids_by_record(records: Sequence[str | None], ids: Sequence[str | None]) -> defaultdict[str | None, set[str]]:
    """The ids in each record's rows. REDCap fills a field only in the row of its form and event."""
    known: defaultdict[str | None, set[str]] = defaultdict(set)
    for record, id_ in zip(records, ids, strict=True):
        if record and id_:
            known[record].add(id_)
    return known


def choose_rows(
    file: str, rows: Rows, columns: KeyColumns | None, read_as: ReadAs, open_keys: Callable[[list[str]], Rows]
) -> Rows:
    """The rows of the form and event in `read_as`; by default, those of no repeating form. Raises `TableError`.

    `open_keys` opens some columns of the same table as text.
    """
    if columns is None:
        if read_as.form not in (None, ALL_FORMS) or read_as.event:
            raise TableError(
                Message.of("{file} has no columns for REDCap's forms or events: remove form= and event=", file=file)
            )
        return rows
    if rows.broken is not None or not rows.count:
        return rows
    keys = read_keys(open_keys(columns.names), columns)
    if read_as.has_legacy_layout and not (read_as.form or read_as.event):
        is_mixed = len(np.unique(keys.form.codes)) > 1
        reason = "each instance of a repeating form in REDCap counts as one more observation"
        return replace(rows, notes=(*rows.notes, misread_warning(reason))) if is_mixed else rows
    chosen = _of_form(file, keys.form, read_as) & _of_event(file, keys.event, read_as.event)
    if not chosen.any():
        raise TableError(f"{file} has no rows of form {read_as.form or '(not repeating)'} in event {read_as.event}")
    rows = replace(rows, notes=(*rows.notes, *_notes(keys, chosen, read_as)))
    return rows if chosen.all() else _only(file, rows, columns, keys, chosen, read_as)


def read_keys(rows: Rows, columns: KeyColumns) -> Keys:
    """The key columns, which `rows` has as text."""
    table = pa.Table.from_batches([batch.cells for batch in rows.batches])

    def key(name: str | None) -> Key:
        if name not in table.column_names:
            return Key((), np.full(table.num_rows, -1))
        texts = as_text(plain(table[name].combine_chunks()))
        # R writes an empty cell as NA.
        encoded = pc.if_else(pc.is_in(texts, pa.array(["", "NA"])), None, texts).dictionary_encode()
        return Key(encoded.dictionary.to_pylist(), encoded.indices.fill_null(-1).to_numpy().astype(np.int64))

    return Keys(key(columns.record), key(columns.event), key(columns.form), key(columns.instance))


def _of_form(file: str, form: Key, read_as: ReadAs) -> Mask:
    if read_as.form == ALL_FORMS:
        return np.ones(len(form.codes), np.bool_)
    if read_as.form:
        return _named(file, form, "repeating form", read_as.form)
    if (is_single := form.codes < 0).any():
        return is_single
    # In a private study, one added row must not change which others are read.
    if len(form.values) == 1 and not read_as.is_cellwise:
        return ~is_single
    raise TableError(
        Message.error(
            "redcap-form-needed",
            "{file} has only rows of repeating forms ({forms}). Choose one, as with {option}",
            file=file,
            forms=listed(form.values, "forms"),
            option=Message.remedy("read_as", f"form={form.values[0]}"),
        )
    )


def _of_event(file: str, event: Key, name: str | None) -> Mask:
    return _named(file, event, "event", name) if name else np.ones(len(event.codes), np.bool_)


def _named(file: str, key: Key, noun: str, name: str) -> Mask:
    if not (matching := match_names([name], key.values)):
        choices = ", ".join(map(repr, key.values[:_CHOICES_SHOWN])) or "none"
        raise TableError(f"{file} has no {noun} {name!r}; it has {choices}")
    return np.asarray(key.codes == key.values.index(next(iter(matching))))


def _notes(keys: Keys, chosen: Mask, read_as: ReadAs) -> Iterator[str]:
    count = int(chosen.sum())
    if read_as.form not in (None, ALL_FORMS) or read_as.event:
        yield Message.finding(
            "redcap-rows-chosen",
            "read {count:,} of the {rows:,} rows of this REDCap export",
            count=count,
            rows=len(chosen),
        )
    if read_as.form is None and (forms := keys.form.among(~chosen)):
        yield Message.finding(
            "redcap-forms-skipped",
            "skipped {count:,} rows of REDCap's repeating forms ({forms}), so that they don't count as more persons. "
            "To analyze the rows of such a form instead, pass {option}",
            count=int((keys.form.codes[~chosen] >= 0).sum()),
            forms=listed(forms, "forms"),
            option=_form_option(forms[0]),
        )
    records, events = len(keys.record.among(chosen)), keys.event.among(chosen)
    # In private work, a single row must not cause a stop. Its own check of the unit reports repeated ids.
    if read_as.form is not None or read_as.is_cellwise:
        if 0 < records < count:
            yield Message.finding(
                "redcap-rows-repeat",
                "these {count:,} rows of a REDCap export belong to {records:,} records, and n counts rows, not persons",
                count=count,
                records=records,
            )
    elif len(events) > 1 and records < count:
        yield Message.finding(
            "redcap-events",
            "this REDCap export has a row for each record and event ({events}), so n counts {count:,} rows, not "
            "persons. To analyze one event, pass {option}",
            events=listed(events, "events"),
            count=count,
            option=Message.remedy("read_as", f"event={events[0]}"),
        )
    elif 0 < records < count:
        yield Message.finding(
            "redcap-instances",
            "these {count:,} rows of a REDCap export belong to {records:,} records, and n counts rows, not persons",
            count=count,
            records=records,
        )


def _form_option(form: str) -> str:
    return Message.remedy("read_as", f"form={form}")


def _only(file: str, rows: Rows, columns: KeyColumns, keys: Keys, chosen: Mask, read_as: ReadAs) -> Rows:
    """The chosen rows. A column that only other rows fill is copied from the record's own row, if it has just one."""
    own = [name for name in rows.names if not match_names([name], columns.names)]
    copied: dict[str, Any] = {}
    elsewhere: dict[str, str] = {}
    for name, cells in _filled_elsewhere(rows, own, chosen).items():
        is_filled = has_value(cells)
        # In a private study, a cell must reach only its own row.
        donors = None if read_as.is_cellwise else _donors(keys, is_filled, chosen)
        if donors is None:
            elsewhere[name] = _describe_elsewhere(file, name, keys, is_filled, read_as)
        else:
            copied[name] = cells.take(pa.array(donors, mask=donors < 0))
    # Otherwise a converted copy would seem to lack the rows that are read by default.
    blank = match_names([columns.form], rows.names) if columns.form and read_as.form != ALL_FORMS else {}
    notes = rows.notes
    if copied:
        note = Message.finding(
            "redcap-values-copied",
            "copied {columns} from each record's other forms or events",
            columns=listed(list(copied)),
        )
        notes += (note,)
    return replace(
        rows,
        batches=_chosen_batches(rows.batches, chosen, copied, blank),
        reread=lambda names: _chosen_batches(rows.reread(names), chosen, copied, blank),
        count=int(chosen.sum()),
        notes=notes,
        unusable={**rows.unusable, **elsewhere},
        copied=tuple(copied),
    )


def has_value(cells: Any) -> Mask:
    """Which cells are neither empty nor R's NA."""
    cells = plain(cells)
    is_filled = cells.is_valid()
    if pa.types.is_string(cells.type):
        is_filled = pc.and_(is_filled, pc.invert(pc.is_in(cells, pa.array(["NA"]))))
    return np.asarray(is_filled)


def _filled_elsewhere(rows: Rows, names: Sequence[str], chosen: Mask) -> dict[str, Any]:
    """All cells of the columns that have values, but none in the chosen rows."""
    inside: set[str] = set()
    outside: set[str] = set()
    start = 0
    for batch in rows.reread(names) if names else ():
        part = chosen[start : start + len(batch.rows)]
        start += len(batch.rows)
        for name in set(names) - inside:
            is_filled = has_value(batch.cells.column(name))
            if is_filled.any():
                (inside if is_filled[part].any() else outside).add(name)
    if not (wanted := [name for name in names if name in outside - inside]):
        return {}
    table = pa.Table.from_batches([batch.cells for batch in rows.reread(wanted)])
    return {name: table[name].combine_chunks() for name in wanted}


def _donors(keys: Keys, is_filled: Mask, chosen: Mask) -> NDArray[np.int64] | None:
    """For each chosen row, the position of the row with its value, or -1. None if there could be several."""
    if (keys.form.codes[is_filled] >= 0).any() or (keys.instance.codes[is_filled] >= 0).any() or not keys.record.values:
        return None
    owners = keys.record.codes
    arms = list(map(_arm_of, keys.event.among(is_filled)))
    if len(set(arms)) < len(arms) or len(np.unique(owners[is_filled])) < is_filled.sum():
        # Collected at several events, so only the same event's value belongs to a row.
        if not set(keys.event.among(chosen)) & set(keys.event.among(is_filled)):
            return None
        owners = owners * (len(keys.event.values) + 1) + keys.event.codes + 1
    positions = np.flatnonzero(is_filled & (keys.record.codes >= 0))
    if len(np.unique(owners[positions])) < len(positions):
        return None
    found = pc.index_in(pa.array(owners[chosen]), pa.array(owners[positions])).fill_null(-1).to_numpy()
    return np.asarray(np.append(positions, -1)[found], np.int64)


def _arm_of(event: str) -> str:
    """The number in `baseline_arm_2` or `Baseline (Arm 2: Placebo)`. Each arm has its own events."""
    numbers = re.findall("arm[_ ]([0-9]+)", event.casefold())
    return str(numbers[-1]) if numbers else ""


def _describe_elsewhere(file: str, column: str, keys: Keys, is_filled: Mask, read_as: ReadAs) -> str:
    if forms := keys.form.among(is_filled):
        advice = Message.of("To read the rows of its form, pass {option}", option=_form_option(forms[0]))
    elif read_as.is_cellwise:
        advice = Message.of(
            "A private study doesn't copy values between rows: write the rows with {lepton data convert}, and add those"
        )
    else:
        advice = Message.of("It has values in {events}", events=listed(keys.event.among(is_filled), "events"))
    return Message.error(
        "redcap-column-elsewhere",
        "{file}: column {column} is empty in the rows of this REDCap export that are read. {advice}",
        file=file,
        column=column,
        advice=advice,
    )


def why_left_out(rows: Rows, column: str) -> str:
    """Why a draft leaves out one of the `unusable` columns, and where its values are."""
    advice = Message(rows.unusable[column]).fields["advice"]
    reason = Message.of("it belongs to another form or event in REDCap")
    # The advice quotes cells, and a control character would break the draft's comment.
    return Message(reason, ". ", advice) if advice.isprintable() else reason


def _chosen_batches(
    batches: Iterator[Batch], chosen: Mask, copied: Mapping[str, Any], blank: Collection[str]
) -> Iterator[Batch]:
    start = done = 0
    for batch in batches:
        part = chosen[start : start + len(batch.rows)]
        start += len(batch.rows)
        if len(part) < len(batch.rows):
            raise TableError(Message.of("the table changed while it was read: try again"))
        # A count reads no column, and such a batch has no length.
        cells = batch.cells.filter(pa.array(part)) if batch.cells.num_columns else batch.cells
        for at, name in enumerate(cells.schema.names):
            if name in copied:
                cells = cells.set_column(at, name, copied[name].slice(done, len(cells)))
            elif name in blank:
                cells = cells.set_column(at, name, pa.nulls(len(cells), cells.column(at).type))
        done += int(part.sum())
        yield replace(batch, rows=batch.rows[part], cells=cells)
