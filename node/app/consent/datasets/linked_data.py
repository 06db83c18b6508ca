"""Adds the table that a linkage's worker has built to the vault, without parsing it. See docs/internals/linkage.md.

Functions block, and raise `OSError` and `ExplainedError`, whose text is only for this member. Repeating a call returns
the same version, so a daemon that was killed can simply call again.
"""

import io
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import BinaryIO

from node.app.consent.datasets.deriving import ancestors_of, locked, require_derivable
from node.app.consent.datasets.lineage import lineage_of, record_sources, record_version
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.table_formats import plain_suffix
from node.base.types import Digest, OrgId
from node.core.permits.lineage import Ancestor, Derivation, Step
from node.edge.vault import Column, Content, DuplicateVersion, SourceRefused, Stream, Vault, Version
from node.edge.vault.derivations import KeyMap
from node.edge.vault.records import Records
from node.ledger.contracts.linkages import IdKind
from node.linkage.messages import Built


@dataclass(frozen=True, slots=True)
class Target:
    """What this member approved."""

    linkage: Digest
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


def check_target(folder: Folder, vault: Vault, target: Target) -> None:
    """Raise what `add_built` would, before the linkage spends any quota."""
    _checked_ancestors(folder, vault, target)


def add_built(folder: Folder, vault: Vault, target: Target, built: Built, file: BinaryIO, key_map: bytes) -> Version:
    """Add the table in `file`, and the ids of its keys. The caller registers the version. Raises `Busy` too."""
    with locked(vault, (target.source.name, target.name)):
        # Persons may have been excluded while the worker was building the table.
        ancestors = _checked_ancestors(folder, vault, target)
        derivation = Derivation(vault.full_name(target.name), Step.LINKAGE, tuple(ancestors))
        record_sources(folder, vault, derivation)
        if target.has_keys:
            kinds = tuple(kind.name for kind in target.kinds)
            vault.key_maps.add(target.name, KeyMap(target.id_columns, kinds, target.read_as), key_map)
        version = _add(vault, target, _content_of(vault, target, built, file))
        record_version(folder, derivation, version)
        return version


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
    if vault.exclusions.read(target.name).lists:
        raise SourceRefused(f"persons were excluded from {target.name} since it was stored: choose another --name")
    return ancestors


def _add(vault: Vault, target: Target, content: Content) -> Version:
    source = target.source
    now_ms = time.time_ns() // 1_000_000
    try:
        return vault.add(content, target.name, label=source.label, purpose=source.purpose, now_ms=now_ms)
    except DuplicateVersion as duplicate:
        return vault.records.version(target.name, duplicate.version)
