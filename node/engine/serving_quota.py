"""Limits how many blocks and transactions each peer may fetch from this member.

`Guard` limits the number of requests, but a request of forty bytes can cause a thousand times its own work: reading and
sending a full block takes tens of milliseconds. Without this limit there would be no time left for votes. It does not
slow down members that catch up, because applying a block takes them several times as long.
"""

from node.base.types import OrgId

WORK_PER_S = 20_000
"""The sustained rate of blocks plus transactions per peer. It costs a fifth of a slow CPU core, and is four times what
a member can apply while catching up."""
BYTES_PER_WORK = 2 << 10
"""This many bytes count as one more transaction, because large ones take longer to send."""
AHEAD_MS_MAX = 1_000
"""A peer may use its quota this far in advance."""


class ServingQuota:
    """The quota that each peer has used."""

    def __init__(self) -> None:
        self._used_until_ms: dict[OrgId, int] = {}

    def has_quota(self, peer: OrgId, now_ms: int) -> bool:
        """Whether the peer has quota left."""
        return self._used_until_ms.get(peer, now_ms) - now_ms < AHEAD_MS_MAX

    def take(self, peer: OrgId, count: int, size: int, now_ms: int) -> None:
        """Count `count` blocks and transactions of `size` bytes together."""
        work = count + size // BYTES_PER_WORK
        self._used_until_ms = {org: until for org, until in self._used_until_ms.items() if until > now_ms}
        # Round up, so that small responses count, too.
        self._used_until_ms[peer] = self._used_until_ms.get(peer, now_ms) - (-work * 1_000 // WORK_PER_S)
