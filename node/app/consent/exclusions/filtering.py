"""Removes the excluded persons from a table before it becomes a version of a data set.

The caller holds `vault.exclusions.locked`. Functions block, and raise `TableError`, `VaultError` and `OSError`.
"""

import hashlib
import io
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from typing import BinaryIO

import numpy as np

from node.analytics.data.row_sets import Numbering, renumbered
from node.analytics.linkage.messages import KEY_COLUMN
from node.app.consent.datasets.exclusions import copies_of, ruled_out
from node.app.consent.datasets.lineage import record_exclusion
from node.app.consent.datasets.stored_tables import stored_source
from node.app.consent.lifecycle.study_records import History, StudyRecords
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message, has_code
from node.base.table_formats import STATISTICAL_KINDS, TABLE_KINDS, plain_suffix, table_stem
from node.base.types import Digest
from node.edge.databases.scratch import ScratchFile
from node.edge.vault import Column, Content, Source, SourceRefused, Stream, Vault, Version
from node.edge.vault.chunks import CHUNK_BYTES
from node.edge.vault.exclusions import ChoiceCount, Exclusions, Filtered, IdList
from node.edge.vault.originals import Identity, Original
from node.edge.vault.reading import ChunkReader
from node.edge.vault.sources import IMAGES
from node.tables import TableError, TableSource, parse_read_as
from node.tables.cache import cached
from node.tables.ids import Matches, find_persons
from node.tables.positions import row_positions
from node.tables.redcap_choices import count_by_choice
from node.tables.removal import copy_rows, has_same_rows, vanishing_values


@dataclass(frozen=True, slots=True)
class Table:
    """A table that may have excluded persons."""

    source: TableSource
    file_name: str
    columns: tuple[Column, ...]
    extras: tuple[str, ...] | None

    def sha256(self) -> Digest:
        return _sha256(self.source)


@dataclass(frozen=True, slots=True)
class Addition:
    """What a new version is to hold."""

    content: Content
    notes: tuple[str, ...] = ()
    recording: Callable[[Callable[[Content], Version]], Version] | None = None

    def add(self, add_version: Callable[[Content], Version]) -> Version:
        """Store the content with this function, and record which rows it lacks."""
        return add_version(self.content) if self.recording is None else self.recording(add_version)


def stored_table(vault: Vault, version: Version) -> Table:
    """A version, even if it is retired."""
    title = Message.of("version {number} of {data}", number=version.number, data=version.name)
    source = stored_source(vault, version, title, vault.inspect)
    return Table(source, vault.files(version)[0].path, version.columns, version.extras)


def stored_content(table: Table, file: BinaryIO) -> Stream:
    """A table as the content of another version. `file` is the open table."""

    def read_at(offset: int, count: int) -> bytes:
        file.seek(offset)
        return file.read(count)

    return Stream(
        table.file_name,
        table.source.kind,
        table.columns,
        table.source.size_bytes,
        read_at,
        extras=table.extras,
        encoding=table.source.encoding,
    )


def merged_lists(lists: Iterable[IdList]) -> list[IdList]:
    """One list for each column, so that it is read once."""
    groups: dict[tuple[str, str], list[str]] = {}
    for entry in lists:
        groups.setdefault((entry.column, entry.by), []).extend(entry.ids)
    return [IdList(column, tuple(ids), by) for (column, by), ids in groups.items()]


def find_excluded(table: Table, lists: Sequence[IdList], exclusions: Exclusions) -> Matches:
    """The rows of the persons in these lists, of which there is at least one."""
    if table.source.kind not in TABLE_KINDS.values():
        raise SourceRefused(
            Message.of(
                "{name} is not a table, so it has no column {column}", name=table.source.name, column=lists[0].column
            )
        )
    read_as, seen = parse_read_as(exclusions.read_as), exclusions.seen
    each = []
    for one in merged_lists(lists):
        matches = find_persons(table.source, one.column, one.ids, read_as, one.by, seen)
        if one.column.startswith(KEY_COLUMN):
            # In a left join, a row without a key has nothing from that linkage.
            notes = tuple(note for note in matches.notes if not has_code(note, "ids-missing"))
            matches = replace(matches, notes=notes)
        each.append(matches)
    return Matches(
        each[0].numbers,
        np.logical_or.reduce([matches.is_listed for matches in each]),
        frozenset().union(*(matches.found for matches in each)),
        tuple(note for matches in each for note in matches.notes),
        seen.union(*(matches.seen for matches in each)),
    )


def retire(
    vault: Vault, folder: Folder, name: str, exclusions: Exclusions, tables: Iterable[tuple[int, Digest]]
) -> set[Digest]:
    """Store the record with these tables retired, and rule out all their copies. Returns those fingerprints."""
    retired = [*exclusions.retired, *tables]
    retired += sorted(originals_to_retire(vault, name, retired))
    exclusions = replace(exclusions, retired=tuple(dict.fromkeys(retired)))
    vault.exclusions.keep(name, exclusions)
    copies = set(copies_of(exclusions.retired, vault, folder))
    record_exclusion(folder, vault, name, copies)
    return copies


def originals_to_retire(vault: Vault, name: str, tables: Collection[Identity]) -> set[Identity]:
    """Those of these tables, and all of the data set: an original may have a person in a row that was not stored."""
    return vault.originals.of_tables(tables) | vault.originals.of_data_set(name)


def record_original(vault: Vault, folder: Folder, name: str, content: Content) -> None:
    """Let budgets and exclusions recognize the workbook or folder that new content was converted from, if any."""
    if not isinstance(content, Stream) or content.original is None:
        return
    vault.originals.add(name, Original(content.original, _sha256(source_of(content)), content.has_inferred_types))
    if (exclusions := vault.exclusions.read(name)).lists:
        retire(vault, folder, name, exclusions, ())


@contextmanager
def filtering(
    vault: Vault, folder: Folder, name: str, content: Content, *, is_derived: bool = False
) -> Iterator[Addition]:
    """Yield new content for a data set, without the persons that are excluded from it."""
    records = vault.exclusions.all()
    if not records:
        yield Addition(content)
        return
    table = Table(source_of(content), content.files[0].path, content.columns, content.extras)
    if name not in records:
        # A derived version is made from sources that lack the persons, so it may equal one that was not searched.
        causes = ruled_out(vault, [content.plain_bytes], only_certain=is_derived)
        if causes and content.kind != IMAGES and (other := causes.get((content.plain_bytes, table.sha256()))):
            raise SourceRefused(
                Message.of("the data has persons who were excluded from {name}: add it with --name {name}", name=other)
            )
        yield Addition(content)
        return
    try:
        matches = find_excluded(table, records[name].lists, records[name])
    except (TableError, SourceRefused) as error:
        raise SourceRefused(
            Message.of(
                "cannot keep the excluded persons out of {name}, so nothing was added: {error}", name=name, error=error
            )
        ) from error
    note = Message.of(
        "left out {rows} of persons who are excluded from {name}",
        rows=counted(int(matches.is_listed.sum()), "row"),
        name=name,
    )
    with ExitStack() as stack:
        addition = Addition(content)
        if matches.found:
            addition = stack.enter_context(without_excluded(vault, folder, name, table, matches))
        if (matches.found or records[name].filtered) and (same := _as_latest(vault, name, addition.content, stack)):

            def add(add_version: Callable[[Content], Version]) -> Version:
                tables = [(content.plain_bytes, table.sha256())] if matches.found else []
                retire(vault, folder, name, replace(records[name], seen=matches.seen), tables)
                # The vault then finds the duplicate, as it does without padding.
                return add_version(same)

            addition = Addition(same, (), add)
        yield replace(addition, notes=(note, *matches.notes))


@contextmanager
def without_excluded(vault: Vault, folder: Folder, name: str, table: Table, matches: Matches) -> Iterator[Addition]:
    """Yield the table without the matching rows. Its published columns stay the same."""
    if matches.is_listed.all():
        raise SourceRefused(
            Message.of("all rows of {name} belong to excluded persons, so no version was added", name=table.source.name)
        )
    exclusions, files = vault.exclusions.read(name), list[ScratchFile]()
    read_as = parse_read_as(exclusions.read_as)

    def store(kind: str, pieces: Iterable[bytes]) -> TableSource:
        files.append(file := stack.enter_context(ScratchFile(folder.vault)))
        buffered = io.BufferedWriter(file, 1 << 20)
        buffered.writelines(pieces)
        buffered.detach()
        encoding = table.source.encoding if kind == "csv" else ""
        return TableSource(table.source.name, kind, file.size_bytes, file.open, encoding=encoding, identity=file)

    def add(add_version: Callable[[Content], Version]) -> Version:
        # Before the version exists, so that it is never used without this record.
        record = replace(exclusions, filtered=(*exclusions.filtered, made), seen=exclusions.seen | matches.seen)
        retire(vault, folder, name, record, [(table.source.size_bytes, made.parent)])
        _carry_history(StudyRecords(folder, vault.sealer), made, before, after)
        version = add_version(content)
        filtered = (*exclusions.filtered, replace(made, root=version.root))
        vault.exclusions.keep(name, replace(vault.exclusions.read(name), filtered=filtered))
        return version

    with ExitStack() as stack:
        kept = matches.numbers[~matches.is_listed]
        copy = copy_rows(table.source, kept, read_as, store)
        made = _describe(table, copy, matches, exclusions)
        before = Numbering(row_positions(table.source, kept, read_as))
        after = Numbering(row_positions(copy, np.arange(1, len(kept) + 1), read_as))
        # A copy is never compressed, because its size must not depend on the removed rows.
        suffix = plain_suffix(table.file_name) if copy.kind == table.source.kind else f".{copy.kind}"
        file_name = table_stem(table.file_name) + suffix
        content = Stream(
            file_name,
            copy.kind,
            table.columns,
            copy.size_bytes,
            files[-1].read_at,
            extras=table.extras,
            encoding=copy.encoding,
        )
        yield Addition(content, (), add)


def _as_latest(vault: Vault, name: str, content: Content, stack: ExitStack) -> Stream | None:
    """The content of the latest version, if that is usable and has the same rows."""
    with suppress(ExplainedError):
        file = stack.enter_context(vault.open(latest := vault.records.version(name)))
        table, read_as = stored_table(vault, latest), parse_read_as(vault.exclusions.read(name).read_as)
        # The column types of a CSV file follow from its rows, including the removed ones.
        has_types = content.kind == "csv" or content.columns == latest.columns
        is_alike = has_types and content.kind in (latest.kind, *STATISTICAL_KINDS)
        if is_alike and has_same_rows(source_of(content), table.source, read_as):
            return stored_content(table, file)
    return None


def _describe(table: Table, copy: TableSource, matches: Matches, exclusions: Exclusions) -> Filtered:
    parent, removed = table.sha256(), matches.numbers[matches.is_listed]
    earlier = exclusions.origin_of(parent) or Filtered(parent, parent, 0, 0, ())
    read_as = parse_read_as(exclusions.read_as)
    values = Counter(vanishing_values(table.source, removed, read_as))
    values.update(dict(earlier.values))
    made = Filtered(_sha256(copy), parent, len(exclusions.lists), earlier.rows + len(removed), tuple(values.items()))
    if earlier.rows and not earlier.choices:
        # Either it is no REDCap export, or rows were removed without a record of their forms.
        return made
    counts = [ChoiceCount(*count) for count in count_by_choice(table.source, removed, read_as)]
    return replace(made, choices=(*earlier.choices, *counts))


def _carry_history(records: StudyRecords, made: Filtered, before: Numbering, after: Numbering) -> None:
    """Otherwise a cohort could be trimmed differently than before, which would expose other persons."""
    if (history := records.history(made.parent)) != History() and records.history(made.table) == History():
        cohorts = tuple(renumbered(record, before, after) for record in history.cohorts)
        records.keep_history(made.table, replace(history, cohorts=cohorts))


def source_of(content: Content) -> TableSource:
    """New content as a table."""

    def open_file() -> BinaryIO:
        if isinstance(content, Source):
            return content.root.open("rb")
        assert isinstance(content, Stream)
        chunk = lambda index: content.read_at(index * CHUNK_BYTES, CHUNK_BYTES)  # noqa: E731
        return io.BufferedReader(ChunkReader(chunk, CHUNK_BYTES, content.plain_bytes))

    return TableSource(content.files[0].path, content.kind, content.plain_bytes, open_file, encoding=content.encoding)


def _sha256(source: TableSource) -> Digest:
    def compute() -> Digest:
        with source.open() as file:
            return Digest(hashlib.file_digest(file, "sha256").digest())  # type: ignore[call-overload]

    return cached(source, "sha256", compute)
