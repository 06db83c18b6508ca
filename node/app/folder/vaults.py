"""Opens a member's vault, and describes a version of a data set for the ledger."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from node.app.folder.creation import member_passphrase
from node.app.folder.live import copy_notice, require_own_stores
from node.app.folder.settings import Folder, read_settings
from node.app.folder.stored_ledger import stored_ledger
from node.base.codec import DecodeError
from node.base.types import OrgId, PublicKey, is_org_id
from node.edge.storage import PRIVATE_MODE, FileSealer, HeldKey, load_data_keys, write_atomically
from node.edge.vault import Vault, Version, VersionDamaged, VersionNotFound
from node.edge.vault.records import Records
from node.edge.vault.sources import Column as VaultColumn
from node.ledger.contracts import sharing
from node.ledger.contracts.contract import view
from node.ledger.contracts.sharing import COLUMN_CHARACTERS_MAX, COLUMNS_MAX, Column, Description, Register


def open_vault(root: Path, prompt: Callable[[], str] | None) -> Vault:
    """The vault of the member in `root`. Raises `SettingsError`, `FileError`."""
    settings = read_settings(root)
    require_own_stores(Folder(root))
    keys = load_data_keys(root, member_passphrase(root, settings, prompt))
    return vault_of(Folder(root), settings.org_id, keys)


def vault_of(folder: Folder, org: OrgId, keys: Sequence[HeldKey]) -> Vault:
    """The vault in the member's folder. `keys` are the data keys, newest first."""
    secrets = tuple(key.secret for key in keys)
    notice = partial(copy_notice, folder)
    count = partial(_count_registered, folder)
    public = PublicKey(keys[0].public)
    return Vault(folder.vault, org, secrets, public, FileSealer(*secrets), write_private, notice, count)


def _count_registered(folder: Folder, data: str) -> int:
    """Counts the records, because a forged ledger could state any number."""
    # A damaged ledger must not keep a member from writing to its vault.
    with suppress(OSError, DecodeError), stored_ledger(folder) as state:
        return len(list(sharing.versions(view(state, sharing.NAME), data)))
    return 0


def stored_versions(folder: Folder, org: OrgId) -> dict[str, list[int]]:
    """The versions of the member's own data sets in its vault, registered or not. Needs no key. Raises `OSError`."""
    records = Records(folder.vault, org, write_private)
    return {name: records.numbers(name) for name in records.names()}


def stored_records(folder: Folder, org: OrgId, data: str) -> list[Version]:
    """The readable versions of `owner/name` in the member's vault, latest last. Needs no key. Raises `OSError`."""
    owner, _, name = data.partition("/")
    if not is_org_id(owner):
        return []
    return sorted(records_of(folder, org, owner).look(name)[0], key=lambda version: version.order)


def latest_record(folder: Folder, org: OrgId, data: str) -> Version | None:
    """Like `stored_records`, but reads only the latest version. None if there is none, or its record is damaged."""
    owner, _, name = data.partition("/")
    if is_org_id(owner):
        with suppress(VersionNotFound, VersionDamaged):
            return records_of(folder, org, owner).version(name)
    return None


def records_of(folder: Folder, org: OrgId, owner: str) -> Records:
    """The records of one owner's data sets in the vault of `org`. Needs no key."""
    return Records(folder.vault, OrgId(owner), write_private, is_received=owner != org)


def own_records(folder: Folder, org: OrgId) -> Records:
    """The records of the member's own data sets. Needs no key."""
    return records_of(folder, org, org)


def write_private(path: Path, content: bytes) -> None:
    """Replace a private file. Raises `OSError`."""
    write_atomically(path, content, mode=PRIVATE_MODE)


def published_columns(columns: Sequence[VaultColumn]) -> tuple[Column, ...]:
    """The columns of a data set as the ledger lists them."""
    # The type of a nested Parquet column names all its parts and can exceed the ledger's limit, so it is truncated.
    return tuple(
        Column(column.name, column.type[: max(0, COLUMN_CHARACTERS_MAX - len(column.name))])
        for column in columns[:COLUMNS_MAX]
    )


def registration(version: Version, schema: str | None = None) -> Register:
    """The call that registers a version on the ledger. `schema` is the schema that its rows were checked against."""
    columns = published_columns(version.columns)
    description = Description(
        version.kind, version.label, version.purpose, version.plain_bytes, len(version.digests), columns, schema
    )
    return Register(version.name, version.root, description)
