"""Adds the table that a linkage's worker has built to the vault, without parsing it. See docs/internals/linkage.md.

Functions block, and raise `OSError` and `ExplainedError`, whose text is only for this member. Repeating a call returns
the same version, so a daemon that was killed can simply call again.
"""

import io
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import BinaryIO

from node.analytics.linkage.messages import KEY_COLUMN, Build, Built
from node.app.consent.datasets.deriving import ancestors_of, locked, require_derivable
from node.app.consent.datasets.lineage import lineage_of, record_sources, record_version
from node.app.consent.entries.linkages import Choices, choices_of, name_of
from node.app.consent.lifecycle.store import journal_of
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.codec import decode
from node.base.messages import Message
from node.base.spellings import match_names
from node.base.table_formats import plain_suffix
from node.base.types import Digest, OrgId
from node.core.permits.lineage import Ancestor, Derivation, Step
from node.edge.vault import Column, Content, DuplicateVersion, SourceRefused, Stream, Vault, Version
from node.edge.vault.derivations import KeyMap
from node.edge.vault.records import Records
from node.ledger.contracts.linkages import IdKind, Terms


@dataclass(frozen=True, slots=True)
class Target:
    """What this member approved."""

    linkage: Digest
    peer: OrgId
    source: Version
    name: str
    """Of the new data set."""
    id_columns: tuple[str, ...]
    kinds: tuple[IdKind, ...]
    read_as: tuple[str, ...]
    has_keys: bool
    """Whether it is for a match."""


def is_name_free(folder: Folder, org: OrgId, name: str) -> bool:
    """Whether no data set has ever had this name. Needs no key."""
    was_used = Records(folder.vault, org, write_private).next_number(name) > 1
    return not was_used and not lineage_of(folder).ancestors(f"{org}/{name}")


def last_linkage(folder: Folder, org: OrgId, name: str) -> tuple[Terms, Choices] | None:
    """What this member approved for the last linkage that stored this data set, if one did. Needs no key."""
    journal = journal_of(folder).read()
    sources = [each for each in journal.lineage.ancestors(f"{org}/{name}") if each.is_direct]
    if not sources or (linkage := sources[-1].linkage) is None:
        return None
    if (permit := journal.last(name_of(linkage))) is None:
        return None
    return decode(Terms, permit.terms), choices_of(permit)


def loose_exclusions(
    vault: Vault, source: str, columns: Sequence[str], kinds: Sequence[IdKind]
) -> dict[str, tuple[str, ...]]:
    """See `IdTable.excluded`."""
    excluded = {}
    for column, kind in zip(columns, kinds, strict=True):
        if kind is IdKind.LOOSE:
            lists = [each for each in vault.exclusions.read(source).lists if match_names([each.column], [column])]
            excluded[column] = tuple(id_ for each in lists for id_ in each.ids)
    return excluded


def excluded_ids(vault: Vault, target: Target) -> frozenset[str]:
    """See `Build.excluded`. Raises `SourceRefused` if a new version could bring back an excluded person."""
    unresolved = set(vault.exclusions.read(target.name).ids())
    if not unresolved:
        return frozenset()
    unresolved.difference_update(vault.exclusions.read(target.source.name).ids())
    ids: set[str] = set()
    for key_map in vault.key_maps.read(target.name):
        if _can_translate(key_map, _reading(target)):
            keys = [key for key in key_map.ids if (KEY_COLUMN, key) in unresolved]
            ids.update(key_map.ids[key] for key in keys)
            unresolved.difference_update((KEY_COLUMN, key) for key in keys)
    if unresolved:
        raise SourceRefused(
            Message.of(
                "persons were excluded from {name}, and this linkage could bring them back. Exclude the "
                "same ids from {source} and link by the same --id as before, or choose another --name",
                name=target.name,
                source=target.source.name,
            )
        )
    return frozenset(ids)


def check_target(folder: Folder, vault: Vault, target: Target) -> None:
    """Raise what `add_built` would, before the linkage spends any quota."""
    _checked_ancestors(folder, vault, target)
    excluded_ids(vault, target)


def add_built(
    folder: Folder, vault: Vault, target: Target, request: Build, built: Built, file: BinaryIO, key_map: bytes
) -> Version:
    """Add the table in `file`, and the ids of its keys. The caller registers the version. Raises `Busy` too."""
    with locked(vault, (target.source.name, target.name)):
        # Persons may have been excluded while the worker was building the table.
        ancestors = _checked_ancestors(folder, vault, target)
        loose = loose_exclusions(vault, target.source.name, target.id_columns, target.kinds)
        if loose != request.table.excluded or excluded_ids(vault, target) != request.excluded:
            raise SourceRefused(Message.of("persons were excluded while {name} was being built", name=target.name))
        derivation = Derivation(vault.full_name(target.name), Step.LINKAGE, tuple(ancestors))
        record_sources(folder, vault, derivation)
        if target.has_keys:
            vault.key_maps.add(target.name, _reading(target), key_map)
        version = _add(vault, target, _content_of(vault, target, built, file))
        record_version(folder, derivation, version)
        return version


def _can_translate(earlier: KeyMap, now: KeyMap) -> bool:
    """A text id determines its loose form, but not the reverse."""
    if earlier.columns != now.columns:
        return False
    changes = {(old, new) for old, new in zip(earlier.kinds, now.kinds, strict=True) if old != new}
    return changes <= {(IdKind.TEXT.name, IdKind.LOOSE.name)}


def _reading(target: Target) -> KeyMap:
    return KeyMap(target.id_columns, tuple(kind.name for kind in target.kinds), target.read_as)


def _content_of(vault: Vault, target: Target, built: Built, file: BinaryIO) -> Stream:
    def read_at(offset: int, count: int) -> bytes:
        file.seek(offset)
        return file.read(count)

    source = target.source
    columns = source.columns
    if built.types is not None:
        columns = tuple(Column(*pair) for pair in built.types.items())
    suffix = f".{built.kind}"
    if built.kind == source.kind:
        # Such as .tsv. A copy is never compressed.
        suffix = plain_suffix(vault.files(source)[0].path)
    return Stream(target.name + suffix, built.kind, columns, file.seek(0, io.SEEK_END), read_at)


def _checked_ancestors(folder: Folder, vault: Vault, target: Target) -> Sequence[Ancestor]:
    vault.require_usable(target.source)
    ancestors = [
        replace(ancestor, linkage=target.linkage, has_keys=target.has_keys)
        for ancestor in ancestors_of(folder, target.source, {})
    ]
    require_derivable(folder, target.source.owner, vault, target.name, ancestors)
    _require_same_peer(folder, target)
    return ancestors


def _require_same_peer(folder: Folder, target: Target) -> None:
    """Otherwise the grants of the earlier peer would show it whom this member shares with another."""
    org = target.source.owner
    if all(each.linkage == target.linkage for each in lineage_of(folder).ancestors(f"{org}/{target.name}")):
        return
    if earlier := last_linkage(folder, org, target.name):
        terms, _ = earlier
        if terms.peer_of(org) == target.peer:
            return
    raise SourceRefused(
        Message.of(
            "{name} already names a data set that is not from a linkage with {org}: choose another --name",
            name=target.name,
            org=target.peer,
        )
    )


def _add(vault: Vault, target: Target, content: Content) -> Version:
    source = target.source
    now_ms = time.time_ns() // 1_000_000
    try:
        # With an origin, only the latest version counts as a duplicate.
        return vault.add(content, target.name, label=source.label, purpose=source.purpose, now_ms=now_ms, origin=b"")
    except DuplicateVersion as duplicate:
        return vault.records.version(target.name, duplicate.version)
