"""Stores the data set that a linkage makes. See docs/linkage.md.

Functions block, and raise `OSError` and `ExplainedError`, whose text is only for this member. Repeating a call returns
the same version, so a daemon that was killed can simply call again.
"""

import io
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node.app.folder.deriving import ancestors_of, locked, record_sources, require_derivable
from node.app.folder.settings import Folder
from node.app.folder.vaults import write_private
from node.base.types import Digest, OrgId
from node.edge.vault import Column, Content, DuplicateVersion, SourceRefused, Stream, Vault, Version
from node.edge.vault.derivations import Ancestor, Derivations, KeyMap
from node.edge.vault.records import Records
from node.ledger.contracts.linkages import IdKind

if TYPE_CHECKING:
    from node.tables import TableSource

KEY_COLUMN: Final = "linkage_key"


@dataclass(frozen=True, slots=True)
class Target:
    """What this member approved."""

    linkage: Digest
    source: Version
    name: str
    """Of the new data set."""
    id_columns: tuple[str, ...]
    kinds: tuple[IdKind, ...]
    read_as: tuple[str, ...] = ()
    columns: tuple[str, ...] = ()
    """Those that a matched data set keeps."""


@dataclass(frozen=True, slots=True)
class Stored:
    """The new data set. The caller registers its version, unless that has a transaction."""

    version: Version | None
    """None if it would have no rows."""
    rows: int


def is_name_free(folder: Folder, org: OrgId, name: str) -> bool:
    """Whether no data set has ever had this name. Needs no key."""
    was_used = Records(folder.vault / "sets", org, write_private, "").next_number(name) > 1
    return not was_used and not Derivations(folder.vault, write_private).read(name)


def check_target(folder: Folder, vault: Vault, target: Target, *, has_keys: bool) -> None:
    """Raise what storing the data set would, before the linkage spends any quota. `has_keys` is for a match."""
    # Imported lazily: they load pyarrow.
    from node.linkage.tables import kept_columns
    from node.tables import open_rows, parse_read_as

    _checked_ancestors(folder, vault, target, has_keys=has_keys)
    if has_keys and target.columns:
        table, read_as = _table_of(vault, target.source), parse_read_as(target.read_as)
        columns = kept_columns(table, target.columns, target.id_columns, KEY_COLUMN, read_as)
        # This fails for a column whose format is ambiguous.
        open_rows(table, columns=columns, only=True, read_as=read_as)


def store_deduplicated(folder: Folder, vault: Vault, target: Target, rows: Sequence[int]) -> Stored:
    """Store the source without the rows at these positions. It keeps the source's size in bytes."""
    # Imported lazily: they load pyarrow.
    import numpy as np

    from node.edge.databases.scratch import ScratchFile
    from node.linkage.ids import read_ids
    from node.tables import TableSource, parse_read_as
    from node.tables.removal import copy_rows

    source = target.source
    table = _table_of(vault, source)
    read_as = parse_read_as(target.read_as)
    files: list[ScratchFile] = []

    def write(kind: str, pieces: Iterable[bytes]) -> TableSource:
        files.append(file := stack.enter_context(ScratchFile(folder.vault)))
        buffered = io.BufferedWriter(file, 1 << 20)
        buffered.writelines(pieces)
        buffered.detach()
        return TableSource(target.name, kind, file.size_bytes, file.open)

    with locked(vault, (source.name, target.name)), ExitStack() as stack:
        ancestors = _checked_ancestors(folder, vault, target, has_keys=False)
        kept = np.delete(read_ids(table, target.id_columns, target.kinds, read_as).numbers, np.asarray(rows, np.int64))
        if not len(kept):
            return Stored(None, 0)
        copy = copy_rows(table, kept, read_as, write)
        suffix = Path(vault.files(source)[0].path).suffix if copy.kind == source.kind else f".{copy.kind}"
        content = Stream(target.name + suffix, copy.kind, source.columns, copy.size_bytes, files[-1].read_at)
        record_sources(folder, vault, target.name, ancestors)
        return Stored(_add(vault, target, content), len(kept))


def store_matched(folder: Folder, vault: Vault, target: Target, rows: Sequence[int], keys: Sequence[bytes]) -> Stored:
    """Store the chosen columns of the rows at these positions, each with its key instead of its id.

    Its size in bytes and its column types are the same for any rows.
    """
    # Imported lazily: they load pyarrow.
    from node.linkage.ids import read_ids
    from node.linkage.tables import kept_columns, keyed_file, keyed_rows
    from node.tables import parse_read_as

    source = target.source
    table = _table_of(vault, source)
    read_as = parse_read_as(target.read_as)
    with locked(vault, (source.name, target.name)):
        ancestors = _checked_ancestors(folder, vault, target, has_keys=True)
        columns = kept_columns(table, target.columns, target.id_columns, KEY_COLUMN, read_as)
        if not len(rows):
            return Stored(None, 0)
        shared = keyed_rows(read_ids(table, target.id_columns, target.kinds, read_as), rows, keys)
        seed = vault.keyed_digest(b"linkage-row-order", target.linkage)
        file = keyed_file(table, shared, columns, KEY_COLUMN, read_as, seed)
        published = tuple(Column(*pair) for pair in file.types.items())
        content = Stream(f"{target.name}.parquet", "parquet", published, file.size_bytes, file.read_at)
        record_sources(folder, vault, target.name, ancestors)
        _keep_keys(vault, target, shared.ids)
        return Stored(_add(vault, target, content), len(rows))


def _table_of(vault: Vault, version: Version) -> "TableSource":
    # Imported lazily: loads pyarrow.
    from node.tables import TableSource

    return TableSource(version.name, version.kind, version.plain_bytes, lambda: vault.open(version))


def _checked_ancestors(folder: Folder, vault: Vault, target: Target, *, has_keys: bool) -> Sequence[Ancestor]:
    vault.require_usable(target.source)
    ancestors = [
        replace(ancestor, linkage=target.linkage, has_keys=has_keys)
        for ancestor in ancestors_of(vault, target.source, {})
    ]
    require_derivable(folder, target.source.owner, vault, target.name, ancestors)
    if vault.exclusions.read(target.name).lists:
        raise SourceRefused(f"persons were excluded from {target.name} since it was stored: choose another --name")
    return ancestors


def _keep_keys(vault: Vault, target: Target, ids: dict[str, str]) -> None:
    """Each attempt has other keys, and an opt-out must reach the version of each."""
    if (earlier := vault.key_maps.read(target.name)) is not None:
        ids = earlier.ids | ids
    kinds = tuple(kind.name for kind in target.kinds)
    vault.key_maps.keep(target.name, KeyMap(target.id_columns, kinds, target.read_as, ids))


def _add(vault: Vault, target: Target, content: Content) -> Version:
    source = target.source
    now_ms = time.time_ns() // 1_000_000
    try:
        return vault.add(content, target.name, label=source.label, purpose=source.purpose, now_ms=now_ms)
    except DuplicateVersion as duplicate:
        return vault.records.version(target.name, duplicate.version)
