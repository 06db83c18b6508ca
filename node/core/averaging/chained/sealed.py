"""Sealed sums, which nobody can read before every honest member has recorded them. So nobody can choose one.

Each member adds a self mask, and commits to its seed along with its total. It opens the seed only after it has
recorded the masked total and all commitments. A seed depends on the transcript and the words, and not on the nonces.
So an honest repeat reaches the same record, a changed one does not, and a seed unmasks only one vector.
"""

import hmac
from typing import Final

import numpy as np

from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.core.averaging.chained.attempt import Attempt
from node.core.averaging.chained.errors import RefusalError
from node.core.averaging.chained.inbox import Inbox
from node.core.averaging.chained.messages import Hello, Opening, Part, SealedTotal, Total, Wire, hash_of
from node.core.averaging.chained.types import Cause, Seal, Send, Setup
from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.masks import Keystream

SEED_BYTES: Final = 32


class SealedAttempt(Attempt):
    """After `begin`, each sum is `send_parts`, `send_total`, `seal`, `send_openings` and `unseal`."""

    def __init__(self, setup: Setup, wire: Wire, hello: Hello) -> None:
        super().__init__(setup, wire, hello)
        self._seed = b""
        self._commitments: dict[OrgId, Digest] = {}

    def send_parts(self, words: Int32s) -> list[Send]:
        """Also adds the self mask."""
        self._seed = self._seed_for(words)
        words += _self_mask(self._seed, words)
        # The openings have carried the receipts.
        self.receipts = ()
        return super().send_parts(words)

    def seal(self) -> Seal:
        """Join all members' masked totals, and return what must be recorded before the openings."""
        sums = self.sums
        self.collect()
        for org in self._orgs:
            total = self._last_totals[org]
            assert isinstance(total, SealedTotal), "the inbox enforces the kind"
            self._commitments[org] = total.commitment
        # `collect` has added the masked total to the transcript.
        self.transcript = Digest(digest("lepton/chained/seal", self.transcript, *self._commitments.values()))
        return Seal(sums, self.transcript)

    def send_openings(self) -> list[Send]:
        """Send each peer this member's seed."""
        self.phases_sent += 1
        sends = []
        for peer in self._peers:
            piece = _xor(self._seed, self._pad(peer, sender=self._setup.org))
            opening = Opening(self.hello.attempt, (hash_of(piece),), self.head, self.receipts)
            sends += self._wire.send(peer, self.session, self.sums, opening, [piece])
        return sends

    def unseal(self) -> Int32s:
        """Remove all self masks from the total."""
        self._words -= _self_mask(self._seed, self._words)
        for peer in self._peers:
            piece = b"".join(self.inboxes[peer].transfers.popleft().pieces)
            seed = _xor(piece, self._pad(peer, sender=peer)) if len(piece) == SEED_BYTES else None
            if seed is None or _commitment(peer, seed) != self._commitments[peer]:
                raise RefusalError(Cause.WRONG_SEED, f"{peer} opened another seed than it committed to.", peer)
            self._words -= _self_mask(seed, self._words)
        return self._words

    def _seed_for(self, words: Int32s) -> bytes:
        assert self._setup.seal_secret is not None
        label = digest("lepton/chained/seed", self.transcript, hash_of(words.view(np.uint8).data))
        return hmac.digest(self._setup.seal_secret, label, "sha256")

    def _inbox(self, range_bytes_max: int) -> Inbox:
        return Inbox(max(range_bytes_max, SEED_BYTES), (Part, SealedTotal, Opening))

    def _total(self, pieces: tuple[Digest, ...], wants_checkpoint: bool) -> Total:
        return SealedTotal(self.hello.attempt, pieces, wants_checkpoint, _commitment(self._setup.org, self._seed))

    def _pad(self, peer: OrgId, sender: OrgId) -> bytes:
        """The one-time pad of an opening. It proves that the holder of the job key has sealed the same totals.

        The node keys that sign the messages come from the ledger, and could be forged.
        """
        pair = sorted((self._setup.org.encode(), peer.encode()))
        label = digest("lepton/chained/opening", self.head, sender.encode(), *pair)
        return hmac.digest(self._setup.secrets[peer], label, "sha256")


def _self_mask(seed: bytes, words: Int32s) -> Int32s:
    return Keystream(seed).read(0, words.nbytes).view("<i4")


def _commitment(org: OrgId, seed: bytes) -> Digest:
    return Digest(digest("lepton/chained/commitment", org.encode(), seed))


def _xor(left: bytes, right: bytes) -> bytes:
    return bytes(one ^ other for one, other in zip(left, right, strict=True))
