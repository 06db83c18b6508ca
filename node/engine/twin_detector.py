"""Tells the signatures of a twin, a second daemon with this member's node key, from those of an earlier run.

A block is *fresh* if this run built it or made one of its transactions, or if its parent is fresh. Its digest did not
exist before this run. So a signature of a fresh block that this run didn't make proves that another process has the
key. The proof relies on nothing that a peer says, and on no comparison of clocks.
"""

from collections import deque
from collections.abc import Iterable

from node.base.types import Block, Certificate, Digest, Height, Proposal, Vote
from node.core.consensus import ConsensusMessage

CREATED_MAX = 256
"""How many of this run's latest blocks and transactions are remembered."""


class TwinDetector:
    """Follows what one run creates and signs. It verifies no signatures."""

    def __init__(self) -> None:
        self._created = deque[Digest](maxlen=CREATED_MAX)
        self._fresh_from: Height | None = None
        self._voted: dict[Digest, Height] = {}
        """The blocks that this run has voted for, from the last block's parent on."""

    def record_created(self, digest: Digest) -> None:
        """Note a block or transaction that no earlier run can have made."""
        self._created.append(digest)

    def record_votes(self, messages: Iterable[ConsensusMessage]) -> None:
        """Note what this run has signed."""
        for message in messages:
            vote = message.prepare if isinstance(message, Proposal) else message
            if isinstance(vote, Vote):
                self._voted[vote.block] = vote.height

    def record_final(self, block: Block) -> None:
        """Note the chain's new last block."""
        height = block.header.height
        self._voted = {digest: voted_at for digest, voted_at in self._voted.items() if voted_at >= height - 1}
        if self._fresh_from is not None:
            return
        digests = {block.digest, *(transaction.id for transaction in block.transactions)}
        if not digests.isdisjoint(self._created):
            self._fresh_from = height

    def would_prove_twin(self, certificate: Certificate, last: Block) -> bool:
        """Whether only a twin can have put this member's signature into a certificate that came with the last block."""
        if self._fresh_from is None or certificate.height < self._fresh_from:
            return False
        is_on_chain = certificate.block in (last.digest, last.header.parent)
        return is_on_chain and certificate.block not in self._voted
