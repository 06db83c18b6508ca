"""Passes an exclusion on from a data set to one that a linkage made from it. See docs/linkage.md#opt-outs.

Functions block, and raise `VaultError` and `OSError`.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

import pyarrow as pa

from node.analytics.linkage.ids import read_ids, split_id
from node.analytics.linkage.messages import KEY_COLUMN
from node.analytics.linkage.normalization import normal_forms
from node.app.consent.datasets.deriving import as_parquet
from node.app.consent.exclusions.filtering import find_excluded, source_of, stored_table
from node.app.consent.exclusions.inherited import Inherited, Passed
from node.base.errors import ExplainedError
from node.base.messages import Message
from node.base.read_hints import REDCAP_CHOICES
from node.base.spellings import match_names
from node.base.types import Digest
from node.core.permits.lineage import Ancestor
from node.edge.vault import Vault
from node.edge.vault.derivations import KeyMap
from node.edge.vault.exclusions import Exclusions, IdList
from node.ledger.contracts.linkages import IdKind
from node.tables import TableSource, parse_read_as
from node.tables.matcher import match_ids
from node.tables.read_as import AUTO_DETECT


def is_linked(ancestors: Sequence[Ancestor]) -> bool:
    """Whether a linkage made the data set with these ancestors. The first is then its source."""
    return bool(ancestors) and ancestors[0].linkage is not None


def inherited_by_linked(vault: Vault, name: str, source: Ancestor, passed: Passed) -> Inherited:
    """A deduplicated data set has its source's columns. In a matched one, the persons are found by their keys."""
    source_name = source.data.partition("/")[2]
    if not source.has_keys:
        if _lacks_column(vault, name, passed.lists):
            return Inherited(why_stopped=Message.of("lacks that column of {name}", name=source_name))
        return Inherited(passed.lists, passed.exclusions.seen, read_as=passed.exclusions.read_as)
    key_maps = vault.key_maps.read(name)
    if not key_maps:
        return Inherited(why_stopped=Message.of("has lost the ids of its keys"))
    earlier = vault.exclusions.read(name).ids()
    excluded: set[str] = set()
    untraced: set[str] = set()
    for key_map in key_maps:
        remaining = {id_ for key, id_ in key_map.ids.items() if (KEY_COLUMN, key) not in earlier}
        listed, known = _search_source(vault, source_name, key_map, passed)
        if lost := remaining - known:
            listed_directly = _search_ids(lost, key_map, passed.lists)
            if listed_directly is None:
                untraced.update(key for key, id_ in key_map.ids.items() if id_ in lost)
            else:
                listed |= listed_directly
        listed |= _search_loosely(key_map, passed.lists)
        # Keys that are already excluded are listed too, so that repeating a command completes it.
        excluded.update(key for key, id_ in key_map.ids.items() if id_ in listed)
    reason = Message.of("has persons whose rows in {name} were removed or cannot be searched", name=source_name)
    undecided = dict.fromkeys(_versions_with(vault, name, untraced), reason)
    if not excluded:
        return Inherited(undecided=undecided)
    return Inherited((IdList(KEY_COLUMN, tuple(sorted(excluded))),), undecided=undecided)


def _versions_with(vault: Vault, name: str, keys: Collection[str]) -> Iterator[Digest]:
    """The versions that have, or may have, any of these keys."""
    if not keys:
        return
    lists = [IdList(KEY_COLUMN, tuple(sorted(keys)))]
    for version in vault.records.look(name)[0]:
        with suppress(ExplainedError):
            if not find_excluded(stored_table(vault, version), lists, Exclusions()).found:
                continue
        yield version.root


def _search_loosely(key_map: KeyMap, lists: Sequence[IdList]) -> set[str]:
    """The ids with a loose part that the lists name, even in a spelling that the source lacks."""
    listed: set[str] = set()
    for at, (column, kind) in enumerate(zip(key_map.columns, key_map.kinds, strict=True)):
        if IdKind[kind] is IdKind.LOOSE:
            given = (id_ for entry in lists if match_names([entry.column], [column]) for id_ in entry.ids)
            forms = normal_forms(given, IdKind.LOOSE, AUTO_DETECT)
            listed.update(id_ for id_ in key_map.ids.values() if split_id(id_, len(key_map.columns))[at] in forms)
    return listed


def _lacks_column(vault: Vault, name: str, lists: Sequence[IdList]) -> bool:
    """Its source may have gained the column since."""
    stored, _ = vault.records.look(name)
    if not stored:
        return False
    names = [column.name for column in max(stored, key=lambda version: version.order).columns]
    return not all(match_names([entry.column], names) for entry in lists)


def _search_source(vault: Vault, name: str, key_map: KeyMap, passed: Passed) -> tuple[set[str], set[str | None]]:
    """The linkage's ids of the excluded persons, and of all persons, in the source's stored versions.

    An exclusion may name any column, such as a customer number, so only the source's rows connect it to those ids.
    """
    # Hints decide which rows a file has, so the ids and the persons must come from one reading.
    reading = replace(passed.exclusions, read_as=_common_hints(key_map.read_as, passed.exclusions.read_as))
    listed: set[str] = set()
    known: set[str | None] = set()
    for version in vault.records.look(name)[0]:
        # The caller notices the persons that only an unreadable version has.
        with suppress(ExplainedError):
            table = stored_table(vault, version)
            ids = _read(table.source, key_map, reading.read_as)
            matches = find_excluded(table, passed.lists, reading)
            listed.update(id_ for id_, is_listed in zip(ids, matches.is_listed, strict=True) if id_ and is_listed)
            known.update(ids)
    return listed, known


def _common_hints(linkage: Sequence[str], exclusion: Sequence[str]) -> tuple[str, ...]:
    """The hints of both, of which the linkage's take precedence. They read all of a REDCap record's rows."""
    # Each of these two would respell the other's ids. A list has its own choice of codes or labels.
    hints = [hint for hint in exclusion if hint != "codes"]
    hints += [hint for hint in linkage if not hint.startswith("unit=")]
    return tuple(hint for hint in hints if not hint.startswith(REDCAP_CHOICES))


def _search_ids(ids: Collection[str], key_map: KeyMap, lists: Sequence[IdList]) -> set[str] | None:
    """Which of these ids the lists name. None if they have another column, so that nobody can tell."""
    column, *others = key_map.columns
    if others or any(entry.by or not match_names([entry.column], [column]) for entry in lists):
        return None
    given = [id_ for entry in lists for id_ in entry.ids]
    try:
        normalized = _read(source_of(as_parquet(pa.table({column: given}), "ids")), key_map, ())
    except ExplainedError:
        return None
    pairs, _ = match_ids([*given, *filter(None, normalized)], list(ids))
    return {id_ for _, id_ in pairs}


def _read(source: TableSource, key_map: KeyMap, read_as: Sequence[str]) -> list[str | None]:
    kinds = [IdKind[kind] for kind in key_map.kinds]
    return read_ids(source, key_map.columns, kinds, parse_read_as(read_as)).by_row
