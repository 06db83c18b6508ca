"""A member's on-disk state, except data sets and models.

`sqlite` is the ledger database, `votelog` is the write-ahead log of signed votes, and `identity` and `keys` manage the
member's keys and card.
"""

from node.edge.storage.backup import FrameKind, backup_block, read_backup, write_backup
from node.edge.storage.errors import (
    FileDamaged,
    FileError,
    FileMissing,
    NewerFormat,
    StoreDamaged,
    StoreError,
    StoreForeign,
)
from node.edge.storage.files import PRIVATE_MODE, PUBLIC_MODE, make_private_folder, write_atomically
from node.edge.storage.genesis import (
    GenesisDraft,
    draft_genesis,
    read_genesis,
    read_genesis_draft,
    sign_genesis,
    write_genesis_draft,
)
from node.edge.storage.identity import (
    check_card,
    check_certificate,
    check_own_addresses,
    create_keys,
    create_next_key,
    read_card,
    readable_card,
    sign_card,
    write_card,
)
from node.edge.storage.keyring import (
    HeldKey,
    MemberKeys,
    held_key,
    load_data_keys,
    load_member_keys,
    load_organisation_key,
)
from node.edge.storage.keys import KeyName, TlsSecret, change_passphrase, is_exposed, read_passphrase
from node.edge.storage.nonce import LastNonce
from node.edge.storage.reader import SqliteReader
from node.edge.storage.sealed import FileSealer
from node.edge.storage.snapshots import SnapshotFiles
from node.edge.storage.sqlite import SqliteStore, shrink
from node.edge.storage.votelog import FileVoteLog

__all__ = [
    "PRIVATE_MODE",
    "PUBLIC_MODE",
    "FileDamaged",
    "FileError",
    "FileMissing",
    "FileSealer",
    "FileVoteLog",
    "FrameKind",
    "GenesisDraft",
    "HeldKey",
    "KeyName",
    "LastNonce",
    "MemberKeys",
    "NewerFormat",
    "SnapshotFiles",
    "SqliteReader",
    "SqliteStore",
    "StoreDamaged",
    "StoreError",
    "StoreForeign",
    "TlsSecret",
    "backup_block",
    "change_passphrase",
    "check_card",
    "check_certificate",
    "check_own_addresses",
    "create_keys",
    "create_next_key",
    "draft_genesis",
    "held_key",
    "is_exposed",
    "load_data_keys",
    "load_member_keys",
    "load_organisation_key",
    "make_private_folder",
    "read_backup",
    "read_card",
    "read_genesis",
    "read_genesis_draft",
    "read_passphrase",
    "readable_card",
    "shrink",
    "sign_card",
    "sign_genesis",
    "write_atomically",
    "write_backup",
    "write_card",
    "write_genesis_draft",
]
