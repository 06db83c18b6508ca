"""One member's side of one attempt: its masks, and a butterfly all-reduce for each sum.

Masks derive from `head`, a hash chain over every member's nonce, all totals and all states. So no two sums share a
mask, and members that were told different things have masks that don't cancel.
"""

import hmac
from collections.abc import Mapping
from itertools import pairwise

import numpy as np

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import Digest, OrgId
from node.core.averaging.chained.errors import RefusalError
from node.core.averaging.chained.inbox import Inbox, Transfer
from node.core.averaging.chained.messages import (
    NO_SESSION,
    Confirmation,
    Hello,
    Opening,
    Part,
    Receipt,
    Receipts,
    Signed,
    Total,
    Wire,
    body_digest,
    hash_of,
    split,
)
from node.core.averaging.chained.types import Cause, Send, Setup
from node.core.averaging.sum.integers import Int32s
from node.core.averaging.sum.masks import Masker


class Attempt:
    """Collects the hellos. After `begin`, each sum is `send_parts`, `send_total` and `collect`."""

    def __init__(self, setup: Setup, wire: Wire, hello: Hello) -> None:
        self._setup, self._wire, self.hello = setup, wire, hello
        self._orgs = sorted(setup.keys)
        self._peers = [org for org in self._orgs if org != setup.org]
        self.hellos = {setup.org: hello}
        self.inboxes: dict[OrgId, Inbox] = {}
        self.session = self.head = NO_SESSION
        self.phases_sent = 0
        self.transcript = Digest(digest("lepton/chained/transcript", wire.context, setup.salt))
        """Unlike `head`, this is the same in every attempt."""
        self.checkpoint_is_agreed = False
        self._totals: list[dict[OrgId, Digest]] = []
        """The digest of each member's `Total`, for each completed sum."""
        self.receipts: Receipts = ()
        self._words: Int32s = np.empty(0, "<i4")
        self._own_total: Total | None = None
        self._last_totals: dict[OrgId, Total] = {}

    @property
    def has_begun(self) -> bool:
        """Whether the set of nonces is fixed."""
        return self.session != NO_SESSION

    @property
    def sums(self) -> int:
        """The number of completed sums."""
        return len(self._totals)

    @property
    def missing(self) -> list[OrgId]:
        """The peers whose next range is incomplete."""
        return [peer for peer in self._peers if not self.inboxes[peer].has_range]

    def pending(self) -> list[tuple[OrgId, Signed]]:
        """The parts, totals and openings that have begun to arrive, and were not yet used."""
        return [(peer, transfer.signed) for peer, inbox in self.inboxes.items() for transfer in inbox.transfers]

    def greet(self, peer: OrgId, hello: Hello) -> None:
        """Accept a peer's hello, in place of any earlier one."""
        self.hellos[peer] = hello
        self.inboxes[peer] = self._inbox(4 * -(-self._setup.words_max // len(self._orgs)))

    def begin(self) -> None:
        """Fix the nonces."""
        hellos = (encode(self.hellos[org]) for org in self._orgs)
        self.session = self.head = Digest(digest("lepton/chained/session", self._wire.context, *hellos))

    def enter(self, state: Digest) -> None:
        """Record the state that the last sum led to."""
        self.transcript = Digest(digest("lepton/chained/state", self.transcript, state))

    def send_parts(self, words: Int32s) -> list[Send]:
        """Mask `words` in place, and send each peer its range."""
        self.head = Digest(digest("lepton/chained/head", self.head, self.transcript, encode(words.size)))
        Masker(self._setup.org, pairwise_seeds(self._setup.org, self._setup.secrets, self.head)).mask(words, 0)
        self._words = words
        self.phases_sent += 1
        sends, ranges = [], self._ranges()
        for peer in self._peers:
            pieces = split(ranges[peer])
            part = Part(self.hello.attempt, tuple(map(hash_of, pieces)), self.head, self.receipts)
            sends += self._wire.send(peer, self.session, self.sums, part, pieces)
        return sends

    def send_total(self, *, wants_checkpoint: bool) -> list[Send]:
        """Add up this member's range, in which all masks cancel, and send it to everyone."""
        own = self._ranges()[self._setup.org]
        for peer in self._peers:
            self._take(peer, own)
        pieces = split(own)
        total = self._own_total = self._total(tuple(map(hash_of, pieces)), wants_checkpoint)
        self.phases_sent += 1
        return [send for peer in self._peers for send in self._wire.send(peer, self.session, self.sums, total, pieces)]

    def collect(self) -> Int32s:
        """Join all members' totals."""
        assert self._own_total is not None
        totals, signatures, ranges = {self._setup.org: self._own_total}, {}, self._ranges()
        for peer in self._peers:
            ranges[peer][:] = 0
            transfer = self._take(peer, ranges[peer])
            assert isinstance(transfer.body, Total), "the inbox enforces the order"
            totals[peer], signatures[peer] = transfer.body, transfer.signed.signature
        digests = {org: body_digest(totals[org]) for org in self._orgs}
        self._totals.append(digests)
        self._last_totals = totals
        self.receipts = tuple(Receipt(digests[peer], signatures[peer]) for peer in self._peers)
        self.head = Digest(digest("lepton/chained/totals", self.head, *digests.values()))
        pieces = (piece for org in self._orgs for piece in totals[org].pieces)
        self.transcript = Digest(digest("lepton/chained/sum", self.transcript, *pieces))
        # After an earlier checkpoint, the next round could ask other questions in place of the logged ones.
        is_allowed = self.sums >= max(hello.logged for hello in self.hellos.values())
        self.checkpoint_is_agreed = is_allowed and any(total.wants_checkpoint for total in totals.values())
        return self._words

    def fork(self, peer: OrgId, signed: Signed) -> RefusalError:
        """The error for a `peer` whose message contradicts this member's view. Its receipts may show the cause."""
        assert isinstance(signed.body, Part | Opening | Confirmation)
        step = signed.step - 1
        if signed.session == self.session and 0 <= step < self.sums:
            senders = (org for org in self._orgs if org != peer)
            for sender, receipt in zip(senders, signed.body.receipts, strict=False):
                differs = receipt.body != self._totals[step][sender]
                if differs and self._wire.proves(receipt, sender, peer, self.session, step):
                    reason = f"{sender} signed different totals for {self._setup.org} and {peer}."
                    return RefusalError(Cause.EQUIVOCATION, reason, sender)
        return RefusalError(Cause.FORK, f"{peer} reports another state or checkpoint than {self._setup.org} has.")

    def _inbox(self, range_bytes_max: int) -> Inbox:
        return Inbox(range_bytes_max, (Part, Total))

    def _total(self, pieces: tuple[Digest, ...], wants_checkpoint: bool) -> Total:
        return Total(self.hello.attempt, pieces, wants_checkpoint)

    def _take(self, peer: OrgId, words: Int32s) -> Transfer:
        transfer = self.inboxes[peer].transfers.popleft()
        if transfer.size != words.nbytes:
            reason = f"{peer} signed a range of {transfer.size:,} bytes instead of {words.nbytes:,}."
            raise RefusalError(Cause.WRONG_SIZE, reason, peer)
        transfer.add_to(words)
        return transfer

    def _ranges(self) -> dict[OrgId, Int32s]:
        count = len(self._orgs)
        bounds = pairwise(self._words.size * index // count for index in range(count + 1))
        return {org: self._words[start:stop] for org, (start, stop) in zip(self._orgs, bounds, strict=True)}


def pairwise_seeds(org: OrgId, secrets: Mapping[OrgId, bytes], head: Digest) -> dict[OrgId, bytes]:
    """The seed of the mask that `org` shares with each peer in one sum."""
    # Without the names, a peer that copied another's public job key could make two of this member's masks cancel.
    return {
        peer: hmac.digest(secret, digest("lepton/chained/mask", head, *sorted((org.encode(), peer.encode()))), "sha256")
        for peer, secret in secrets.items()
    }
