"""Requests the transactions of a proposal that this member does not have."""

from node.base.types import BodiesRequest, Digest, OrgId

ANSWER_MS_MAX = 300
"""A peer that has not responded after this long is replaced by the next one."""
GRACE_MS = 50
"""Wait this long before the first request: usually the transactions are already on their way."""
IDS_PER_REQUEST_MAX = 2_000


class Bodies:
    """The missing transactions of the current proposal."""

    def __init__(self) -> None:
        self._ids: tuple[Digest, ...] = ()
        self._sources: tuple[OrgId, ...] = ()
        self._turn = 0
        self._until_ms = 0

    @property
    def wake_at(self) -> int | None:
        """When the next request is due, in `mono_ms`."""
        return self._until_ms if self._ids and self._sources else None

    def want(self, ids: tuple[Digest, ...], sources: tuple[OrgId, ...], now_ms: int) -> None:
        """Request these ids from each of `sources` in turn. Empty `ids` cancels the request."""
        if sources != self._sources:
            self._turn = 0
        if sources != self._sources or not self._ids:
            self._until_ms = now_ms + GRACE_MS
        self._ids = ids[:IDS_PER_REQUEST_MAX]
        self._sources = sources

    def next_request(self, links: set[OrgId], now_ms: int) -> tuple[OrgId, BodiesRequest] | None:
        """The request that is due now, if any, and the linked peer to send it to."""
        if not self._ids or now_ms < self._until_ms:
            return None
        self._until_ms = now_ms + ANSWER_MS_MAX
        for _ in self._sources:
            peer = self._sources[self._turn % len(self._sources)]
            self._turn += 1
            if peer in links:
                return peer, BodiesRequest(self._ids)
        return None
