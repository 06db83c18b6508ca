"""Reads a list of person ids, and finds those persons' rows in a table. Messages may quote ids."""

import io
import re
import unicodedata
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from node.base.messages import Message
from node.base.parquet_folders import is_table_path
from node.tables.compressed import unpacked
from node.tables.encoding import choose_encoding, text_pieces
from node.tables.errors import TableError
from node.tables.layout import NA_VALUES, SEPARATORS, is_na
from node.tables.loose_ids import loose_id
from node.tables.matcher import EXACT_INTEGER_MAX, cell_texts, id_key, match_ids, without_point_zero
from node.tables.matching import fold, match_names
from node.tables.normalization import BLANKS
from node.tables.raw import Numbers, listed
from node.tables.read_as import AUTO_DETECT, ReadAs
from node.tables.reading import column_names, open_rows
from node.tables.readstat.stored import open_variables
from node.tables.redcap import ids_by_record, key_columns
from node.tables.similar_ids import may_have_keys
from node.tables.sources import TableSource, file_source
from node.tables.typed import plain

_ROUNDED: Final = re.compile(r"-?[0-9](\.[0-9]{1,14})?[eE]\+0?(1[1-9]|[2-9][0-9])")
"""From 10¹¹ on, Excel writes numbers in this form, and drops digits."""
_EXACT_MAX: Final = {pa.float16(): 2**11, pa.float32(): 2**24, pa.float64(): EXACT_INTEGER_MAX}
_ESCAPED: Final = re.compile(r"""^('|=")|"$""")
"""Spreadsheets keep an id as text with '007 or ="007"."""
_TYPOGRAPHIC: Final = str.maketrans({"\N{MINUS SIGN}": "-", "\N{RIGHT SINGLE QUOTATION MARK}": "'"})
_LIST_MARKS: Final = frozenset("\N{FULLWIDTH COMMA}\N{IDEOGRAPHIC COMMA}\N{FULLWIDTH SEMICOLON}\N{ARABIC COMMA}")
_ASCII_MARK: Final = re.compile(f"[{re.escape(SEPARATORS)}]")
_LOST_DIGITS: Final = Message.of(
    "are floating-point numbers that may have lost digits; export them as integers or text"
)


@dataclass(frozen=True, slots=True)
class Matches:
    """The rows of some persons."""

    numbers: Numbers
    """The number of each of the table's rows."""
    is_listed: np.ndarray[Any, np.dtype[np.bool_]]
    """For each row, whether it has one of the ids."""
    found: frozenset[str]
    """The ids that have a row."""
    notes: tuple[str, ...]
    seen: frozenset[tuple[str, str, str | None]]
    """What later tables may not show: (column, an excluded code, its label) or (column, an id that stays, None)."""


def read_ids(
    path: Path, column: str, by: str = "", say: Callable[[str], None] = lambda note: None, read_as: ReadAs = AUTO_DETECT
) -> list[str]:
    """The ids in a file that has one on each line, or in a table that has the column. Raises `TableError`."""
    source = file_source(path) if is_table_path(path) else replace(_any_file(path), kind="csv")
    if source.kind != "csv":
        _, texts = _read_column(source, column, replace(read_as, codes=by == "codes"), say)
        return clean_ids(texts.to_pylist(), source.name)
    source = unpacked(source)
    text = b"".join(piece for piece, _ in text_pieces(source, choose_encoding(source, read_as))).decode()
    lines = [line.strip(BLANKS + SEPARATORS + "\n\x1a") for line in io.StringIO(text, newline=None)]
    # A title or a comment doesn't make a table. It counts as an id, so the user sees that it is unmatched.
    rest = [line for at, line in enumerate(lines) if line[:1] != "#" and (at or " " not in line or not any(lines[1:]))]
    fields = re.split(f"[{re.escape(SEPARATORS)}]", "".join(lines[:1]))
    is_header = len(fields) > 1 and any(match_names([column], [field.strip('" ')]) for field in fields)
    if not is_header and not any(separator in line for line in rest for separator in SEPARATORS):
        ids = [line if line.startswith('="') else line.removeprefix('"').removesuffix('"') for line in lines]
        return clean_ids((id_ for id_ in ids if not match_names([column], [id_.lstrip("\ufeff")])), source.name)
    try:
        _, texts = _read_column(source, column, read_as, say)
    except TableError as error:
        raise TableError(f"{error}\nWrite one id on each line, or use a table with the column {column}") from error
    return clean_ids(texts.to_pylist(), source.name)


def clean_ids(texts: Iterable[str | None], name: str) -> list[str]:
    """The distinct ids without blanks around them. Raises `TableError` if there is none, or one is unusable."""
    ids = list(filter(None, dict.fromkeys(text and text.strip(BLANKS + "\ufeff") for text in texts)))
    if not ids:
        raise TableError(Message.of("{name} has no ids: write one on each line", name=name))
    if any(map(_ROUNDED.fullmatch, ids)):
        raise TableError(Message.of("the ids in {name} {problem}", name=name, problem=_LOST_DIGITS))
    if markers := list(filter(is_na, ids)):
        raise TableError(
            Message.of(
                "{name} has {value!r}, which marks a missing value and is not an id: remove it. If it is "
                "somebody's id, exclude that person by another column, such as a customer number",
                name=name,
                value=markers[0],
            )
        )
    return ids


def first_list(unmatched: Sequence[str], has_rows: Callable[[Sequence[str]], bool]) -> str | None:
    """The first of these ids that is really several. `has_rows` says whether any of some ids is in the table.

    An ASCII separator can be part of an id, as in `Smith, John`. So it counts only if one of the parts is an id.
    """
    for id_ in unmatched:
        if not _LIST_MARKS.isdisjoint(id_):
            return id_
    parts = {id_: _parts(id_) for id_ in unmatched if _ASCII_MARK.search(id_)}
    suspects = [id_ for id_ in parts if parts[id_]]

    def includes_list(count: int) -> bool:
        return has_rows([part for id_ in suspects[:count] for part in parts[id_]])

    if not suspects or not includes_list(len(suspects)):
        return None
    # Each search reads the whole column.
    return suspects[bisect_left(range(1, len(suspects)), True, key=includes_list)]


def _parts(line: str) -> list[str]:
    stripped = (part.strip(BLANKS) for part in _ASCII_MARK.split(line))
    return [part for part in stripped if part and not is_na(part)]


def find_persons(
    source: TableSource,
    column: str,
    ids: Sequence[str],
    read_as: ReadAs = AUTO_DETECT,
    by: str = "",
    seen: Collection[tuple[str, str, str | None]] = (),
) -> Matches:
    """Find the rows whose cell in the column matches one of the ids. Raises `TableError`.

    In a REDCap export, a row without an id has that of its record.

    `by` is `codes` or `labels` if the user has said which the ids are. `seen` is from the matches in earlier tables.
    """
    numbers, codes = _read_column(source, column, replace(read_as, codes=True))
    labels = _value_labels(source, column, read_as)
    named = codes
    if labels:
        named = pa.array([labels.get(code or "", code) for code in codes.to_pylist()], pa.large_string())
    if labels and not by:
        texts = _shown(source, column, ids, read_as, codes, named)
    else:
        texts = codes if by == "codes" else named
    _require_all_digits(source.name, column, texts)
    distinct = _candidates(ids, texts)
    pairs, similar = match_ids(ids, distinct)
    others = {text for name, text, label in seen if name == column and label is None}
    spared = {(id_, text) for id_, text in pairs if _spelling(id_) != _spelling(text) and _spelling(text) in others}
    pairs = [pair for pair in pairs if pair not in spared]
    similar += sorted({text for _, text in spared} - {text for _, text in pairs})
    learned: set[tuple[str, str, str | None]] = {(column, _spelling(text), None) for text in similar}
    if by == "codes":
        earlier = {code: label for name, code, label in seen if name == column and label is not None}
        _require_same_codes(source.name, column, earlier, set(zip(codes.to_pylist(), named.to_pylist(), strict=True)))
        uses = Counter(labels.values())
        learned |= {(column, code, labels[code]) for _, code in pairs if code in labels and uses[labels[code]] == 1}
    matched, notes = {text for _, text in pairs}, []
    respelled = [Message.of("{id} matches {text}", id=repr(id_), text=repr(text)) for id_, text in pairs if id_ != text]
    if respelled:
        notes.append(
            Message.of(
                "some ids have another spelling in {name}: {ids}", name=source.name, ids=listed(respelled, "ids")
            )
        )
    if similar:
        notes.append(
            Message.finding(
                "ids-respelled",
                "some ids have been spelled in several ways, which count as different persons. These stay in {name}, "
                "unless you list them too: {repr}",
                name=source.name,
                repr=listed(list(map(repr, similar)), "ids"),
            )
        )
    if alike := _resembling(ids, set(distinct) - matched - set(similar)):
        notes.append(
            Message.finding(
                "ids-resemble-excluded",
                "these ids in {file} resemble excluded ones, but stay unless you list them too: {escaped}",
                file=source.name,
                escaped=listed(alike, "ids"),
            )
        )
    if (records := _redcap_records(source, column, read_as, len(texts))) is not None:
        filled = _ids_of_records(source.name, column, _without_markers(texts).to_pylist(), records, matched, notes)
        texts = pa.array(filled, pa.large_string())
    if unknown := _without_markers(texts).null_count:
        notes.append(
            Message.finding(
                "ids-missing",
                "rows without an id cannot be matched, and stay. In the column {column}, {file} has {rows:,}",
                column=column,
                file=source.name,
                rows=unknown,
            )
        )
    is_listed = pc.is_in(texts, value_set=pa.array(list(matched), texts.type)).to_numpy(zero_copy_only=False)
    return Matches(numbers, is_listed, frozenset(id_ for id_, _ in pairs), tuple(notes), frozenset(learned))


def id_column(source: TableSource, column: str, read_as: ReadAs) -> Any:
    """An Arrow array with each row's id as text, or null if it has none. Raises `TableError`."""
    _, texts = _read_column(source, column, read_as)
    _require_all_digits(source.name, column, texts)
    return _without_markers(texts)


def row_ids(source: TableSource, column: str, read_as: ReadAs) -> list[str | None]:
    """`id_column` as a list."""
    return list(id_column(source, column, read_as).to_pylist())


def columns_with(source: TableSource, ids: Sequence[str], read_as: ReadAs) -> list[str]:
    """The columns that have the most of these ids, if any has one. Raises `TableError`."""
    names = column_names(source, read_as)
    found: dict[str, set[str]] = {name: set() for name in names}
    for batch in open_rows(source, columns=names, texts=dict.fromkeys(names, ()), read_as=read_as).batches:
        for name, cells in zip(batch.cells.schema.names, map(plain, batch.cells.columns), strict=True):
            if pa.types.is_string(cells.type) or pa.types.is_primitive(cells.type) or pa.types.is_decimal(cells.type):
                found[name] |= _matching(ids, cell_texts(pc.unique(cells)))
    most = max(map(len, found.values()))
    return [name for name in names if most and len(found[name]) == most]


def has_lost_digits(cells: Any) -> bool:
    """Whether the cells are floats, and one is too large for its type to tell it from the next integer."""
    exact_max = _EXACT_MAX.get(cells.type)
    return exact_max is not None and bool((pc.max(pc.abs(plain(cells))).as_py() or 0) >= exact_max)


def id_texts(cells: Any) -> list[str | None]:
    """The output of `plain` as text. Binary ids are written in hexadecimal."""
    if pa.types.is_binary(cells.type) or pa.types.is_fixed_size_binary(cells.type):
        return [cell and cell.hex() for cell in cells.to_pylist()]
    return cell_texts(cells)


def _redcap_records(source: TableSource, column: str, read_as: ReadAs, count: int) -> Sequence[str | None] | None:
    """Each row's record id, where that is known. None for another table, or if the column is the record id."""
    keys = key_columns(column_names(source, read_as))
    if keys is None:
        return None
    if keys.record is None:
        return [None] * count
    if match_names([column], [keys.record]):
        return None
    records = row_ids(source, keys.record, replace(read_as, codes=True))
    if len(records) != count:
        raise TableError(
            Message.of("cannot tell which lines of {name} are rows. Remove its totals and footnotes", name=source.name)
        )
    return records


def _ids_of_records(
    name: str,
    column: str,
    ids: Sequence[str | None],
    records: Sequence[str | None],
    matched: set[str],
    notes: list[str],
) -> list[str | None]:
    """Give each row without an id one of its record's. Raises `TableError` if a matched person's rows are unclear."""
    rows = list(zip(records, ids, strict=True))
    if None in ids and any(not record and id_ in matched for record, id_ in rows):
        raise TableError(
            Message.of(
                "{name} is a REDCap export with rows that have no {column}, and only the record id can "
                "tell whose they are. Exclude by a column that every row has, or export each row's record "
                "id too, and name its column record_id",
                name=name,
                column=column,
            )
        )
    known = ids_by_record(records, ids)
    # Another id may be another person, as when the exports of two projects were concatenated.
    others = {record: own - matched for record, own in known.items() if own & matched}
    if staying := sorted(set().union(*others.values())):
        shown = listed(list(map(repr, staying)), "ids")
        if any(not id_ and others.get(record) for record, id_ in rows):
            raise TableError(
                Message.of(
                    "{name} has rows without {column} in REDCap records that have both an excluded id and "
                    "another: {ids}. If those are the same persons, exclude these ids too. Otherwise "
                    "correct the records",
                    name=name,
                    column=column,
                    ids=shown,
                )
            )
        notes.append(
            Message.finding(
                "ids-share-record",
                "these ids in {file} are in the same REDCap records as excluded ones, but stay unless you list them "
                "too: {ids}",
                file=name,
                ids=shown,
            )
        )
    return [id_ or min(known[record], default=None) for record, id_ in rows]


def _require_all_digits(name: str, column: str, texts: Any) -> None:
    if pc.any(pc.match_substring_regex(texts, f"^(?:{_ROUNDED.pattern})$")).as_py():
        raise _lost_digits(name, column)


def _lost_digits(name: str, column: str) -> TableError:
    return TableError(
        Message.of("the ids in column {column} of {name} {problem}", column=column, name=name, problem=_LOST_DIGITS)
    )


def _without_markers(texts: Any) -> Any:
    """With null for an empty text, and for a marker of a missing value."""
    is_known = pc.is_in(pc.ascii_lower(texts), value_set=pa.array(list(NA_VALUES), texts.type))
    # Arrow cannot fold the case of other characters as Python does.
    suspects = texts.filter(pc.or_(is_known, pc.invert(pc.string_is_ascii(texts))))
    markers = pa.array(["", *filter(is_na, pc.unique(suspects).to_pylist())], texts.type)
    return pc.if_else(pc.is_in(texts, value_set=markers), None, texts)


def _candidates(ids: Sequence[str], texts: Any) -> list[str]:
    """The distinct texts that match or resemble an id, and some others, in the order of the table."""
    keys = (key for id_ in ids for key in (id_key(id_), id_key(_bare(id_)), _loose(id_)))
    return list(filter(None, pc.unique(texts.filter(may_have_keys(texts, keys))).to_pylist()))


def _spelling(text: str) -> str:
    return without_point_zero(fold(text))


def _resembling(ids: Sequence[str], texts: Iterable[str]) -> list[str]:
    """The texts that may be another spelling of an id.

    This must cover what `node.analytics.linkage` takes for the same text.
    """
    keys = {id_key(_bare(id_)) for id_ in ids}
    loose = {_loose(id_) for id_ in ids}
    return sorted(text for text in texts if id_key(_bare(text)) in keys or _loose(text) in loose)


def _loose(text: str) -> str:
    return loose_id(without_point_zero(text))


def _bare(text: str) -> str:
    """Without typographic characters and a spreadsheet's escape."""
    text = unicodedata.normalize("NFKC", text).translate(_TYPOGRAPHIC)
    return _ESCAPED.sub("", text.strip(BLANKS)).strip(BLANKS)


def _matching(ids: Sequence[str], texts: Iterable[str | None]) -> set[str]:
    """The texts that are some spelling of an id."""
    pairs, similar = match_ids(ids, list(filter(None, dict.fromkeys(texts))))
    return {*(text for _, text in pairs), *similar}


def _value_labels(source: TableSource, column: str, read_as: ReadAs) -> dict[str, str]:
    file = open_variables(source, read_as)
    variables = {variable.name: variable.value_labels for variable in file.variables} if file else {}
    labels = (pair for name in match_names([column], list(variables)) for pair in variables[name].items())
    return {code if isinstance(code, str) else without_point_zero(str(code)): label for code, label in labels}


def _shown(source: TableSource, column: str, ids: Sequence[str], read_as: ReadAs, codes: Any, named: Any) -> Any:
    """The codes or the labels, whichever Lepton shows. Raises `TableError` if the others name further rows."""
    rows = open_rows(source, columns=[column], texts={column: ()}, only=True, read_as=replace(read_as, codes=False))
    shown, hidden = (named, codes) if column in rows.value_labels else (codes, named)
    in_shown, in_hidden = _matching(ids, shown.to_pylist()), _matching(ids, hidden.to_pylist())
    for code, label, one, other in zip(*(each.to_pylist() for each in (codes, named, shown, hidden)), strict=True):
        if other in in_hidden and one not in in_shown:
            raise TableError(
                Message.of(
                    "the ids could be codes or value labels, which name different rows in column {column} of "
                    "{table}: code {code} has the label {label}. Run {lepton data exclude} with these ids and "
                    "--read-as labels or --read-as codes",
                    column=column,
                    table=source.name,
                    code=code,
                    label=repr(label),
                )
            )
    return shown


def _require_same_codes(
    name: str, column: str, earlier: dict[str, str], pairs: Iterable[tuple[str | None, str | None]]
) -> None:
    codes = {label: code for code, label in earlier.items()}
    for code, label in pairs:
        is_relabelled = code != label and earlier.get(code or "", label) != label
        if is_relabelled or codes.get(label or "", code) != code:
            raise TableError(
                Message.of(
                    "persons were excluded by their codes, but column {column} of {name} codes {label!r} "
                    "differently. Export it with the earlier codes, and without value labels if those have "
                    "changed",
                    column=column,
                    name=name,
                    label=label,
                )
            )


def _any_file(path: Path) -> TableSource:
    if not path.is_file():
        raise TableError(f"cannot read {path}: it is not a file")
    return TableSource(path.name, "csv", path.stat().st_size, lambda: path.open("rb"))


def _read_column(
    source: TableSource, column: str, read_as: ReadAs, say: Callable[[str], None] = lambda note: None
) -> tuple[Numbers, Any]:
    """Each row's number, and an Arrow array of their ids as text."""
    rows = open_rows(source, columns=[column], texts={column: ()}, only=True, read_as=read_as)
    for note in rows.notes:
        say(f"{source.name}: {note}")
    if column not in rows.names:
        raise TableError(
            Message.of(
                "{name} has no column {column}; it has {columns}",
                name=source.name,
                column=column,
                columns=listed(column_names(source, read_as)),
            )
        )
    if rows.broken is not None:
        raise TableError(f"{source.name}, row {rows.broken.row}: {rows.broken.reason}")
    numbers, texts = [], []
    for batch in rows.batches:
        cells = plain(batch.cells[column])
        if column in rows.rounded or has_lost_digits(batch.cells[column]):
            raise _lost_digits(source.name, column)
        if pa.types.is_nested(cells.type):
            raise TableError(
                Message.of(
                    "column {column} of {name} has type {type}, but ids are numbers or text",
                    column=column,
                    name=source.name,
                    type=cells.type,
                )
            )
        numbers.append(batch.rows)
        if pa.types.is_string(cells.type) or pa.types.is_integer(cells.type):
            texts.append(cells.cast(pa.large_string()))
        else:
            texts.append(pa.array(id_texts(cells), pa.large_string()))
    return np.concatenate(numbers), pa.concat_arrays(texts)
