"""Requests and responses for snapshots and headers. Any member may send these requests."""

from dataclasses import dataclass
from typing import ClassVar

from node.base.types import Header, Height
from node.core.sync import SnapshotOffer

OFFERS_BYTES_MAX = 4 << 10
HEADERS_MAX = 1_024
HEADERS_BYTES_MAX = 512 << 10


@dataclass(frozen=True, slots=True)
class SnapshotsRequest:
    """Requests the list of a member's snapshots. The response is `Offers`."""

    TAG: ClassVar[str] = "SnapshotsRequest"


@dataclass(frozen=True, slots=True)
class SnapshotHeadRequest:
    """Requests the head of a snapshot."""

    TAG: ClassVar[str] = "SnapshotHeadRequest"
    height: Height


@dataclass(frozen=True, slots=True)
class SnapshotChunkRequest:
    """Requests one chunk of a snapshot."""

    TAG: ClassVar[str] = "SnapshotChunkRequest"
    height: Height
    index: int


@dataclass(frozen=True, slots=True)
class Offers:
    """A member's complete snapshots, by ascending height."""

    offers: tuple[SnapshotOffer, ...]


@dataclass(frozen=True, slots=True)
class HeadersRequest:
    """Requests `count` headers, from height `highest` downwards. The response is `Headers`."""

    TAG: ClassVar[str] = "HeadersRequest"
    highest: Height
    count: int


@dataclass(frozen=True, slots=True)
class Headers:
    """Headers by descending height; fewer than requested if the member lacks the others."""

    headers: tuple[Header, ...]
