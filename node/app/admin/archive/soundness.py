"""Runs the self-check's verifiers on what an archive has. With the passphrase, it also decrypts every key."""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Final

from node.app.admin.archive.contents import is_archived
from node.app.admin.archive.outside import printable
from node.app.admin.archive.records import Defect, Summary
from node.app.admin.doctor.registry import LARGE_STORES, SMALL_STORES
from node.app.admin.integrity.stores import (
    FROM_BACKUP,
    STATE_ERRORS,
    Damage,
    Part,
    Stores,
    describe_failure,
    find_damage,
)
from node.app.admin.integrity.votes import vote_parts
from node.app.consent.datasets.lost_data import lost_data
from node.app.folder.settings import Folder
from node.app.folder.stored_keys import public_key
from node.app.folder.stored_ledger import stored_ledger
from node.app.folder.vaults import vault_of
from node.base.types import OrgId
from node.edge.storage import FileError, HeldKey, KeyName, read_card, read_genesis
from node.edge.storage.keyring import open_key
from node.edge.storage.keys import KEYS_FOLDER, generations, key_path
from node.ledger.errors import LedgerError
from node.ledger.genesis import verify_genesis

DEFECTS_MAX: Final = 10_000
"""An archive and a report name no more."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """An archive, and what is wrong with the member in it. It is sound if nothing is."""

    file: Path
    summary: Summary
    defects: tuple[Defect, ...]


@dataclass(frozen=True, slots=True)
class OpenedKeys:
    """The outcome of decrypting each key file."""

    held: list[HeldKey] = field(default_factory=list)
    """The newest of each kind first."""
    errors: dict[Path, FileError] = field(default_factory=dict)


def open_keys(root: Path, passphrase: str) -> OpenedKeys:
    """Decrypt every generation of every key."""
    keys = OpenedKeys()
    for name in KeyName:
        for generation in reversed(generations(root, name)):
            try:
                keys.held.append(open_key(root, name, passphrase, generation))
            except FileError as error:
                keys.errors[key_path(root, name, generation)] = error
    return keys


def damage_in(folder: Folder, org: OrgId, keys: OpenedKeys, *, is_copy: bool) -> list[Damage]:
    """The damage among the files that an archive has. A copy reads no chunk outside itself. Raises `OSError`."""
    data_keys = [key for key in keys.held if key.name is KeyName.DATA]
    vault = vault_of(folder, org, data_keys) if data_keys else None
    stores = Stores(folder, org, vault, reads_outside=not is_copy)
    # No archive has the vote log.
    archived = [store for store in (*SMALL_STORES, *LARGE_STORES) if store.parts is not vote_parts]
    further: list[Part] = [
        partial(_verify_identity, folder, keys),
        partial(_verify_genesis, folder),
        partial(_find_lost_data, stores),
    ]
    parts = chain(*(store.parts(stores) for store in archived), further)
    return [
        damage
        for damage in find_damage(parts)
        if damage.path.is_relative_to(folder.root) or is_archived(folder.root, damage.path)
    ]


def defects_of(folder: Folder, damages: Iterable[Damage], recorded: Iterable[Defect] = ()) -> tuple[Defect, ...]:
    """One for each file, without the folder's path, which must be absolute. `recorded` are those of an archive."""
    prefix = f"{folder.root}{os.sep}"
    by_file = {defect.file: defect for defect in recorded}
    for damage in damages:
        file = printable(str(damage.path).removeprefix(prefix))
        by_file.setdefault(file, Defect(file, printable(damage.says.replace(prefix, ""))))
    return tuple(by_file.values())[:DEFECTS_MAX]


def _verify_identity(folder: Folder, keys: OpenedKeys) -> Iterator[Damage]:
    for path, failure in keys.errors.items():
        yield Damage(path, str(failure), FROM_BACKUP)
    try:
        card = read_card(folder.card).body
    except FileError as error:
        yield Damage(folder.card, describe_failure(folder.card, error), FROM_BACKUP)
        return
    # No file shows that the newest generation is lost.
    for name in (KeyName.NODE, KeyName.DATA):
        held = [key.public for key in keys.held if key.name is name]
        if held and not keys.errors and public_key(card, name) not in held:
            path = folder.root / KEYS_FOLDER
            yield Damage(path, f"the {name.name.lower()} key of {folder.card} is missing from {path}/", FROM_BACKUP)


def _verify_genesis(folder: Folder) -> Iterator[Damage]:
    if not folder.genesis.exists() and not folder.ledger.exists():
        return
    try:
        verify_genesis(read_genesis(folder.genesis))
    except (FileError, LedgerError) as error:
        yield Damage(folder.genesis, describe_failure(folder.genesis, error), FROM_BACKUP)


def _find_lost_data(stores: Stores) -> Iterator[Damage]:
    # The ledger's own parts report its damage.
    with suppress(*STATE_ERRORS), stored_ledger(stores.folder) as state:
        for lost in lost_data(stores.folder, stores.org, state):
            yield Damage(stores.folder.vault / "sets" / lost.name, lost.message, lost.advice)
