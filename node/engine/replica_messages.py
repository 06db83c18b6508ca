"""Decodes messages of peers, passes them to the cores, and serves requests."""

from typing import assert_never

from node.base.codec import DecodeError, encode
from node.base.ports import Silence
from node.base.types import (
    BlocksRequest,
    BlocksResponse,
    BodiesRequest,
    BodiesResponse,
    CertifiedBlock,
    CertifiedTip,
    Height,
    OrgId,
    PeerFault,
    PeerMessage,
    PreparedBlock,
    Proposal,
    RoundChange,
    SendTo,
    Statement,
    Tip,
    TipRequest,
    TrainingProgress,
    Transaction,
    Transactions,
    Vote,
)
from node.core import consensus, gossip, mempool
from node.engine import guard
from node.engine.replica_base import MESSAGE
from node.engine.replica_effects import ReplicaEffects
from node.engine.replica_io import KeepSilent, ProgressReceived

ANSWER_BYTES_MAX = 1 << 20
"""Blocks or bodies in one response; a single block may be larger."""
TRANSACTION_BYTES_MIN = 128
"""Every transaction is longer than this."""


class ReplicaMessages(ReplicaEffects):
    """Processes the messages of peers."""

    def _receive(self, peer: OrgId, data: bytes) -> None:
        if self._is_unsolicited(peer, data):
            return
        if _overstates_count(data):
            self._effects.append(PeerFault(peer, "sent a transaction count too large for the message"))
            return
        try:
            message: PeerMessage = self._read(MESSAGE, data)
        except DecodeError as error:
            self._effects.append(PeerFault(peer, f"sent a malformed message: {error}"))
            return
        match message:
            case Proposal() | Vote() | RoundChange() | PreparedBlock():
                self._receive_consensus(peer, message)
            case Transactions():
                self._receive_transactions(peer, message)
            case Tip():
                self._tell_gossip(gossip.TipReceived(peer, message))
            case BlocksRequest():
                self._serve_blocks(peer, message)
            case BlocksResponse():
                self._tell_gossip(gossip.BlocksReceived(peer, message))
            case BodiesRequest():
                self._serve_bodies(peer, message)
            case BodiesResponse():
                if self._assembly.add(message.transactions, peer):
                    self._assemble()
            case TrainingProgress():
                self._effects.append(ProgressReceived(peer, message))
            case TipRequest():
                self._serve_tip(peer, message)
            case CertifiedTip():
                self._tell_vote_recovery(consensus.TipAnswered(peer, message))
            case Statement():
                self._tell_consensus(consensus.StatementForwarded(peer, message))
            case _:
                assert_never(message)

    def _is_unsolicited(self, peer: OrgId, data: bytes) -> bool:
        """Whether these are blocks or transactions that were not requested.

        They are dropped without decoding. Decoding 2 MiB takes a quarter of a second, so a flood of them would leave no
        time for votes.
        """
        kind = guard.kind_of(data)
        if kind == guard.BLOCKS:
            start = self._gossip.awaited_from(peer)
            # Compare the encoding up to the count of the blocks.
            return start is None or not data.startswith(encode(BlocksResponse(start, ()), MESSAGE)[:-4])
        return kind == guard.BODIES and not self._assembly.awaits(peer)

    def _receive_transactions(self, peer: OrgId, message: Transactions) -> None:
        for form in message.forms:
            if self._mempool.holds(form):
                continue
            try:
                transaction = self._read(Transaction, form)
            except DecodeError as error:
                self._effects.append(PeerFault(peer, f"sent a malformed transaction: {error}"))
                return
            self._tell_mempool(mempool.PeerTransaction(peer, transaction))

    def _receive_consensus(self, peer: OrgId, message: consensus.ConsensusMessage) -> None:
        if consensus.height_of(message) >= self._head.height:
            # Votes of the last height no longer count, but may prove that a member signed two.
            self._tell_consensus(consensus.MessageReceived(peer, message))
        if consensus.height_of(message) <= self._head.height and isinstance(message, RoundChange):
            # A round change for a finished height shows that the sender does not know of the last block.
            tip = self._gossip.tip
            assert tip is not None, "given at the start"
            self._send(peer, tip)

    def _serve_tip(self, peer: OrgId, request: TipRequest) -> None:
        head = self._head
        if self._permit.is_silent(Height(head.height + 1)):
            # This member lost its vote log and may have lost blocks, too. A low tip would let the peer sign too early.
            return
        self._send(peer, CertifiedTip(request.nonce, head.height, head.digest, head.certificate))

    def _serve_blocks(self, peer: OrgId, request: BlocksRequest) -> None:
        now_ms = self._now.mono_ms
        if not self._quota.has_quota(peer, now_ms):
            # An empty response is no fault. The peer asks another member.
            self._send(peer, BlocksResponse(request.start, ()))
            return
        blocks: list[CertifiedBlock] = []
        size = 0
        first = max(1, request.start)
        last = min(self._head.height, first + min(request.count, gossip.BLOCKS_PER_REQUEST_MAX) - 1)
        for height in range(first, last + 1):
            certified = self._chain.block(Height(height))
            if certified is None:
                break
            size += len(encode(certified))
            if blocks and size > ANSWER_BYTES_MAX:
                break
            blocks.append(certified)
        count = sum(1 + len(certified.block.transactions) for certified in blocks)
        self._quota.take(peer, count, size, now_ms)
        self._send(peer, BlocksResponse(request.start, tuple(blocks)))

    def _serve_bodies(self, peer: OrgId, request: BodiesRequest) -> None:
        now_ms = self._now.mono_ms
        if not self._quota.has_quota(peer, now_ms):
            # Without a response the peer soon asks another member.
            return
        bodies: list[Transaction] = []
        size = 0
        for id_ in dict.fromkeys(request.ids[: self._head.parameters.block_transactions_max]):
            # Two transactions with one id can have different signatures. Prefer the one in a proposed block.
            transaction = self._head.find_transaction(id_) or self._mempool.get(id_) or self._assembly.find(id_)
            if transaction is None:
                continue
            size += len(transaction.encoded)
            if bodies and size > ANSWER_BYTES_MAX:
                break
            bodies.append(transaction)
        if bodies:
            self._quota.take(peer, len(bodies), size, now_ms)
            self._send(peer, BodiesResponse(tuple(bodies)))

    def _tell_vote_recovery(self, input: consensus.RecoveryInput) -> None:
        """Continue the search for the first height at which this member may sign, if it has lost its vote log."""
        for effect in self._permit.search(input, self._now):
            match effect:
                case SendTo(peer, request):
                    self._send(peer, request)
                case PeerFault():
                    self._effects.append(effect)
                case consensus.SafeHeightFound(until):
                    self._suspend_signing(Silence(until))
                case _:
                    assert_never(effect)

    def _suspend_signing(self, silence: Silence) -> None:
        self._permit.fall_silent(silence)
        # This must be on disk before this member signs again.
        self._effects.append(KeepSilent(silence))
        self._work_announced = False
        self._tell_consensus(consensus.SignFrom(silence.until))


def _overstates_count(data: bytes) -> bool:
    """Whether a message claims more transactions than fit its size.

    Otherwise 2 MiB could claim half a million empty ones, which take a second to decode.
    """
    if guard.kind_of(data) != guard.TRANSACTIONS:
        return False
    return int.from_bytes(data[1:5], "big") * TRANSACTION_BYTES_MIN > len(data)
