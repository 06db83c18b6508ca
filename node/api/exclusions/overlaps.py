"""Finds excluded ids in this member's other data sets. It only warns, because id 7 can be another person there.

The notes depend on rows, so only admins and users on the server see them. Those can exclude persons and add data.
Functions block. A table that cannot be checked gets a note, and never prevents an exclusion or a new version.
"""

import shlex
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

from node.api.exclusions.filtering import merged_lists, source_of, stored_table
from node.api.oversight.permit_notes import reach_of, remaining_access
from node.api.oversight.stopping import locate
from node.api.session import Session
from node.app.consent.datasets.lineage import lineage_of
from node.app.consent.datasets.whereabouts import Whereabouts
from node.app.folder.settings import Folder
from node.app.text.units import counted
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.spellings import match_names
from node.base.table_formats import TABLE_KINDS
from node.core.permits.lineage import Lineage
from node.edge.vault import Column, Content, Vault
from node.edge.vault.exclusions import Exclusions, IdList
from node.tables import TableSource, parse_read_as
from node.tables.ids import find_persons
from node.tables.raw import listed


@dataclass(frozen=True, slots=True)
class Overlaps:
    """The other data sets that have some of the ids."""

    names: tuple[str, ...]
    notes: tuple[str, ...]


def other_data_sets_with(vault: Vault, ids: IdList, covered: Collection[str], remedy: Callable[[str], str]) -> Overlaps:
    """Search all versions that may still be used, because a study may be on an earlier one.

    `remedy` says how to exclude the persons from the data set with a given name.
    """
    names, notes = [], []
    for name in vault.records.names():
        if name in covered:
            continue
        try:
            found = _ids_in_data_set(vault, name, ids)
        except (ExplainedError, OSError) as error:
            notes.append(_unchecked(name, ids.column, error))
            continue
        if found:
            names.append(name)
            notes.append(
                Message.finding(
                    "ids-elsewhere",
                    "{name} has {count} of these ids in column {column}. If they are the same persons, "
                    "exclude them there too: {also}",
                    name=name,
                    count=len(found),
                    column=ids.column,
                    also=remedy(name),
                )
            )
    return Overlaps(tuple(names), tuple(notes))


def relatives_with(
    session: Session, vault: Vault, places: Whereabouts, ids: IdList, reported: Collection[str] = ()
) -> Overlaps:
    """The sources of the same joins that still have the persons, or may. Of `reported`, it names only the grants."""
    lineage = lineage_of(Folder(session.folder))
    names: list[str] = []
    notes: list[str] = []
    for data in places.relatives:
        name = data.partition("/")[2]
        if not vault.records.numbers(name):
            continue
        if name not in reported:
            own = _search_relative(vault, name, _joined_columns(lineage, places, data, ids.column), ids)
            if not own.notes:
                continue
            names += own.names
            notes += own.notes
        uncovered = [each for each in locate(session, [data]).data_sets if each not in places.data_sets]
        notes += remaining_access(reach_of(session.folder), uncovered)
    return Overlaps(tuple(names), tuple(dict.fromkeys(notes)))


def excluded_elsewhere(vault: Vault, name: str, content: Content) -> list[str]:
    """Notes on the ids in new content for the data set `name` that other data sets exclude."""
    records = vault.exclusions.all()
    own = records.pop(name, Exclusions())
    notes = []
    for other, record in records.items():
        for ids in merged_lists(record.lists):
            if not _has_column(content.kind, content.columns, ids.column):
                continue
            try:
                found = _ids_in(source_of(content), ids, own)
            except (ExplainedError, OSError) as error:
                notes.append(_unchecked(name, ids.column, error))
                continue
            if found:
                notes.append(
                    Message.finding(
                        "ids-excluded-elsewhere",
                        "column {column} has {count} that {other} excludes: {ids}. If they are the same persons, "
                        "remove their rows first, or afterwards run: {lepton data exclude} {name}",
                        column=ids.column,
                        count=counted(len(found), "id"),
                        other=other,
                        ids=listed([*map(repr, sorted(found))], "ids"),
                        name=name,
                    )
                )
    return list(dict.fromkeys(notes))


def _joined_columns(lineage: Lineage, places: Whereabouts, relative: str, column: str) -> list[str]:
    """The relative's columns that a join has merged with this column of the named data sets."""
    columns = set[str]()
    for data in (*places.named, *places.descendants):
        ancestors = lineage.ancestors(data)
        merged = {column} if data in places.named else set()
        for ancestor in (each for each in ancestors if each.data in places.named):
            merged.update(ancestor.names[own] for own in match_names([column], list(ancestor.names)))
        for ancestor in (each for each in ancestors if each.data == relative):
            columns.update(kept.source for kept in ancestor.columns if match_names(sorted(merged), [kept.derived]))
    return sorted(columns)


def _search_relative(vault: Vault, name: str, columns: Sequence[str], ids: IdList) -> Overlaps:
    # A join compares value labels, so the codes may differ. A later version may have renamed the column.
    newest = vault.records.look(name)[0][-1:]
    has_column = any(_has_column(each.kind, each.columns, column) for each in newest for column in columns)
    if ids.by == "codes" or not has_column:
        warning = Message.finding(
            "source-unsearched",
            "{name} is a source of a data set that this opt-out covers, but cannot be searched by {column}. "
            "Unless you have done so, exclude the persons by its own ids: "
            "{lepton data exclude} {name} --column COLUMN --ids FILE",
            name=name,
            column=ids.column,
        )
        return Overlaps((), (warning,))
    for column in columns:
        try:
            found = _ids_in_data_set(vault, name, replace(ids, column=column))
        except (ExplainedError, OSError) as error:
            return Overlaps((), (_unchecked(name, column, error),))
        if found:
            warning = Message.finding(
                "ids-in-source",
                "{name} is a source of the same join, and still has {count} of these persons. To exclude them there "
                "too, run: {lepton data exclude} {name} --column {column} --ids FILE",
                name=name,
                count=len(found),
                column=shlex.quote(column),
            )
            return Overlaps((name,), (warning,))
    return Overlaps((), ())


def _ids_in_data_set(vault: Vault, name: str, ids: IdList) -> set[str]:
    versions, damages = vault.records.look(name)
    exclusions, found = vault.exclusions.read(name), set[str]()
    for version in versions:
        if _has_column(version.kind, version.columns, ids.column) and not vault.exclusions.retired_by(version.root):
            found |= _ids_in(stored_table(vault, version).source, ids, exclusions)
    if damages and not found:
        raise ExplainedError(damages[0].reason)
    return found


def _has_column(kind: str, columns: Sequence[Column], column: str) -> bool:
    return kind in TABLE_KINDS.values() and bool(match_names([column], [own.name for own in columns]))


def _ids_in(source: TableSource, ids: IdList, own: Exclusions) -> set[str]:
    """Those that an exclusion from the table's own data set would find."""
    return set(find_persons(source, ids.column, ids.ids, parse_read_as(own.read_as), ids.by, own.seen).found)


def _unchecked(name: str, column: str, error: Exception) -> str:
    return Message.finding(
        "ids-unchecked",
        "could not check column {column} of {name} for excluded ids: {error}",
        column=column,
        name=name,
        error=error,
    )
