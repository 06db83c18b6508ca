"""Tells the network's history from another one that has valid signatures too.

Signatures alone don't protect a member that is far behind. The members of an early height, such as a lone founder, can
sign a second history from there, even years after they left. So that member takes a *checkpoint*, a recent header from
a source that it trusts, and follows the parents' digests down to its own ledger.

Rules:

- Up to the checkpoint, a block or snapshot counts only if it is an ancestor of the checkpoint. That is known before it
  is applied, so nothing has to be rolled back.
- A later snapshot counts only if its trust path leads through the members that follow a trusted block. From there on,
  no departed member's key can sign a step.
"""

from collections.abc import Iterable

from node.base.types import Digest, Header, Height
from node.ledger.errors import Untrusted
from node.ledger.light_client import TrustPath

DIGEST_BYTES = 32
BLOCKS_MAX = 10_000_000
"""Limits the memory that a lying source can fill. A member that is further behind needs a snapshot."""


class Ancestry:
    """A checkpoint, and the digests of the blocks before it, as far as they are proven."""

    def __init__(self, checkpoint: Header) -> None:
        self.checkpoint = checkpoint
        self._digests = bytearray(checkpoint.digest + checkpoint.parent)
        """From the checkpoint's own digest downwards."""

    @property
    def lowest(self) -> Height:
        """The lowest height whose digest is proven. Its header proves the next lower one."""
        return Height(self.checkpoint.height + 1 - len(self._digests) // DIGEST_BYTES)

    @property
    def is_full(self) -> bool:
        """Whether no further digest fits."""
        return self.checkpoint.height - self.lowest >= BLOCKS_MAX

    def digest_at(self, height: Height) -> Digest | None:
        """The digest of the checkpoint's ancestor at this height; None if it is not proven."""
        if not self.lowest <= height <= self.checkpoint.height:
            return None
        start = (self.checkpoint.height - height) * DIGEST_BYTES
        return Digest(bytes(self._digests[start : start + DIGEST_BYTES]))

    def extend(self, headers: Iterable[Header]) -> None:
        """Add the parents of these headers, which descend from height `lowest`. Raises `Untrusted`."""
        for header in headers:
            if header.digest != self.digest_at(self.lowest):
                raise Untrusted(f"the header at height {self.lowest} is not an ancestor of the checkpoint")
            self._digests += header.parent

    def excludes(self, header: Header) -> bool:
        """Whether a block is at or below the checkpoint, and not proven to be its ancestor."""
        return header.height <= self.checkpoint.height and header.digest != self.digest_at(header.height)


def verify_descent(path: TrustPath, height: Height, next_members: Digest) -> None:
    """Raise `Untrusted` unless a verified path has these members vote on the block after `height`.

    `height` is that of a trusted block below the path's target, and `next_members` is from that block's header.
    """
    later_steps = (step.certified.header for step in path.steps if step.certified.header.height > height)
    # The set changes only after a step, so this header was signed by the members of `height + 1`.
    signed = next(later_steps, path.target.header)
    if signed.members != next_members:
        raise Untrusted(f"its history has other members after height {height} than this member's")
