"""The logic of chunked downloads from other members, without I/O.

`machine` assigns chunks to sources. `progress` detects transfers that are too slow.
"""

from node.core.transfer.machine import (
    REQUESTS_PER_SOURCE_MAX,
    RUN_CHUNKS_MAX,
    AllReceived,
    AskChunks,
    ChunkReceived,
    ChunkSource,
    DropSource,
    Effect,
    Input,
    RequestEnded,
    SourcesChanged,
    StopRequest,
    Transfer,
)
from node.core.transfer.progress import PROGRESS_BYTES, Speeds, TransferProgress

__all__ = [
    "PROGRESS_BYTES",
    "REQUESTS_PER_SOURCE_MAX",
    "RUN_CHUNKS_MAX",
    "AllReceived",
    "AskChunks",
    "ChunkReceived",
    "ChunkSource",
    "DropSource",
    "Effect",
    "Input",
    "RequestEnded",
    "SourcesChanged",
    "Speeds",
    "StopRequest",
    "Transfer",
    "TransferProgress",
]
