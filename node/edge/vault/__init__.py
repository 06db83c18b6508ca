"""Encrypted storage for a member's own and received data sets. The entry point is `vault.Vault`."""

from node.edge.vault.backends import ChunkStorage
from node.edge.vault.chunks import chunk_digest, chunks_root, sealed_bytes_max
from node.edge.vault.downloads import Copies, Copy, Download, Downloads, Envelopes
from node.edge.vault.errors import (
    Busy,
    DuplicateVersion,
    SourceRefused,
    VaultError,
    VersionDamaged,
    VersionNotFound,
    VersionRetired,
)
from node.edge.vault.journal import OrphanCleanup
from node.edge.vault.locations import redact, s3_endpoint
from node.edge.vault.records import Damage, Received, Version
from node.edge.vault.sources import Column, Source, open_source
from node.edge.vault.streams import Content, Stream
from node.edge.vault.vault import Problem, Vault

__all__ = [
    "Busy",
    "ChunkStorage",
    "Column",
    "Content",
    "Copies",
    "Copy",
    "Damage",
    "Download",
    "Downloads",
    "DuplicateVersion",
    "Envelopes",
    "OrphanCleanup",
    "Problem",
    "Received",
    "Source",
    "SourceRefused",
    "Stream",
    "Vault",
    "VaultError",
    "Version",
    "VersionDamaged",
    "VersionNotFound",
    "VersionRetired",
    "chunk_digest",
    "chunks_root",
    "open_source",
    "redact",
    "s3_endpoint",
    "sealed_bytes_max",
]
