"""The components of a replica, and the read-only properties that the rest of the daemon uses.

`Replica` is split into a chain of base classes, one file each: `ReplicaBase`, `ReplicaBlocks` (building, executing and
committing blocks), `ReplicaEffects` (performing the cores' effects), `ReplicaMessages` (messages of peers), `Replica`
(the step). Each calls only those before it.
"""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.ports import ChainReader, Keyring, Silence, StateReader, Verifier
from node.base.types import (
    CEL_VERSION,
    Digest,
    Genesis,
    Header,
    Height,
    Instant,
    MemberSet,
    OrgId,
    PeerMessage,
    Signature,
    Tip,
    Transaction,
    transaction_signing_bytes,
)
from node.core import consensus, gossip, mempool
from node.engine.block_assembly import Assembly
from node.engine.chain_head import ChainHead
from node.engine.proposal_size import ProposalSize
from node.engine.replica_io import CommitBlock, Effect, Send
from node.engine.serving_quota import ServingQuota
from node.engine.signature_cache import OwnSignatures, VerifiedSignatures
from node.engine.signing_permit import SigningPermit
from node.engine.state_cache import StateCache
from node.engine.twin_detector import TwinDetector
from node.ledger.apply import check_transaction, companions
from node.ledger.errors import Unacceptable

MESSAGE: Any = PeerMessage
"""The union type of all messages, for the codec."""


class ReplicaBase(ABC):
    """Consensus, mempool, gossip and the ledger's head of one member."""

    def __init__(
        self,
        *,
        org: OrgId,
        genesis: Genesis,
        keyring: Keyring,
        verify: Verifier,
        state: StateReader,
        chain: ChainReader,
        vote_log: Sequence[bytes],
        silence: Silence | None,
        nonce: Digest,
        halt_at: Height | None = None,
        confirmed_ms: int = 0,
        has_twin: bool = False,
        cel_version: str = CEL_VERSION,
        read: Callable[[Any, bytes], Any] = decode,
        is_excluded: Callable[[Header], bool] = lambda header: False,
    ) -> None:
        """`vote_log` and `silence` come from the vote log; `silence` is None if it was lost.

        `nonce` must be new at each start. `cel_version` is the installed version. If the chain requires another, this
        member neither signs nor applies blocks. `read` decodes messages; simulated members may share a cache there.
        `confirmed_ms` is the time of the last `DateConfirmed`, and `has_twin` is that property at the last stop.
        `is_excluded` says whether a checkpoint rules a fetched block out.
        """
        self._org = org
        self._state = StateCache(state)
        self._chain = chain
        self._read = read
        self._is_excluded = is_excluded
        self._vote_log: tuple[consensus.ConsensusMessage, ...] = tuple(decode(MESSAGE, entry) for entry in vote_log)
        if silence is not None and self._vote_log:
            # After a repair or a restored backup the chain can be older than the log: do not sign below its height.
            silence = replace(silence, until=max(silence.until, consensus.height_of(self._vote_log[0])))
        self._verify = VerifiedSignatures(verify)
        self._head = ChainHead(org=org, genesis=genesis, state=self._state, chain=chain, verify=self._verify)
        parameters = genesis.body.parameters
        self.keyring: Keyring = OwnSignatures(keyring, self._verify)
        """Signs for this member. Signatures made with it are not verified again."""
        self._permit = SigningPermit(
            org,
            self._head.chain_id,
            silence=silence,
            halt_at=halt_at,
            nonce=nonce,
            members_at=self._head.members_at,
            verify=self._verify,
            cel_version=cel_version,
            confirmed_ms=confirmed_ms,
            has_twin=has_twin,
        )
        self._twins = TwinDetector()
        self._consensus = consensus.Consensus(
            org=org,
            chain=self._head.chain_id,
            keyring=self.keyring,
            verify=self._verify,
            parameters=parameters,
            sign_from=None if silence is None else silence.until,
            confirmed_ms=confirmed_ms,
        )
        self._evidence = consensus.EvidenceQueue(org, self._head.is_named)
        self._mempool = self._make_mempool()
        self._gossip = gossip.Gossip(org)
        self._assembly = Assembly(self._find_transaction, parameters.block_transactions_max)
        self._proposal_size = ProposalSize(parameters.block_transactions_max)
        self._quota = ServingQuota()
        self._heartbeat_at_ms: int | None = None
        self._committing: CommitBlock | None = None
        self._unsynced = False
        self._deferred_proposal: consensus.BuildBlock | None = None
        """A request for a block that is delayed because transactions may be on their way."""
        self._peer_mempool_deadline_ms = 0
        self._work_announced = False
        self._queue: deque[Callable[[], None]] = deque()
        """Steps of the three cores that are still to be taken in this step of the replica."""
        self._admitted: list[Transaction] = []
        self._encoded: tuple[PeerMessage | None, bytes] = (None, b"")
        self._effects: list[Effect] = []
        self._now = Instant(0, 0)

    @property
    def height(self) -> Height:
        """The height of the last committed block."""
        return self._head.height

    @property
    def head_digest(self) -> Digest:
        """The digest of the last committed block; the chain's id at height 0."""
        return self._head.digest

    @property
    def state_root(self) -> Digest:
        """The root of the committed state."""
        return self._head.state_root

    @property
    def state(self) -> StateReader:
        """The state after the last committed block, with a cache."""
        return self._state

    @property
    def members(self) -> MemberSet:
        """The member set of the next height."""
        return self._head.members

    @property
    def round(self) -> int:
        """The consensus's round at the next height."""
        return self._consensus.round

    @property
    def height_status(self) -> consensus.HeightStatus | None:
        """The state of the agreement on the next block, for operators."""
        return self._consensus.status

    @property
    def head_time_ms(self) -> int:
        """The time of the last committed block; the genesis's at height 0."""
        return self._head.time_ms

    @property
    def tips(self) -> Mapping[OrgId, Tip]:
        """The latest tip announced by each linked peer."""
        return self._gossip.tips

    def linked_with(self, org: OrgId) -> tuple[OrgId, ...]:
        """The linked members that report a link to this other member or candidate."""
        voters = self._head.members.keys
        reports = ((peer, tip) for peer, tip in sorted(self.tips.items()) if peer in voters and peer != org)
        return tuple(peer for peer, tip in reports if org not in tip.unlinked)

    def is_behind(self, blocks: int) -> bool:
        """Whether the network is ahead by more than this number of blocks.

        At least f + 1 members must say so, or all that are linked, because a malicious one could claim any height.
        """
        members = self._head.members
        heights = sorted(tip.height for org, tip in self.tips.items() if org in members.keys)
        return bool(heights) and heights[-min(len(heights), members.faults_max + 1)] > self.height + blocks

    @property
    def pending(self) -> int:
        """How many transactions are pending."""
        return len(self._mempool)

    def is_waiting(self, id_: Digest) -> bool:
        """Whether the transaction is pending here, so that it may still get into a block."""
        return self._mempool.get(id_) is not None

    def waiting(self) -> tuple[Transaction, ...]:
        """All transactions that are pending here."""
        return tuple(self._mempool.candidates())

    @property
    def kept(self) -> int:
        """How many messages the consensus has in memory; bounded, whatever peers send."""
        return self._consensus.kept

    @property
    def silence(self) -> Silence | None:
        """The heights at which this member must not sign after losing its vote log; None while they are unknown."""
        return self._permit.silence

    @property
    def silent_until(self) -> Height | None:
        """The first height at which this member may sign again; None if it may sign now, or if that is not known."""
        silent = self.silence is not None and self._permit.is_silent(Height(self.height + 1))
        return self.silence.until if silent and self.silence is not None else None

    @property
    def why_silent(self) -> str | None:
        """Why this member does not sign now, for its operator; None if it does."""
        return self._permit.why_silent(self.height, self._head.members, self.tips) or self._why_date_unconfirmed()

    @property
    def has_twin(self) -> bool:
        """Whether another daemon has signed with this member's key, and the operator has yet to send `TwinStopped`."""
        return self._permit.has_twin

    @property
    def recovery_refusal(self) -> str | None:
        """Why `EndSilence` would be ignored now; None if it would take effect."""
        if not self._permit.is_silent(Height(self.height + 1)) and (why := self._why_date_unconfirmed()):
            return why
        return self._permit.recovery_refusal(self.height, self.tips)

    @property
    def halt_at(self) -> Height | None:
        """The height after which this member stops applying and voting on blocks."""
        return self._permit.halt_at

    def may_reach(self, height: Height) -> bool:
        """Whether the operator's halt allows blocks up to this height."""
        return self.halt_at is None or height <= self.halt_at

    @property
    def is_halted(self) -> bool:
        """Whether this member accepts no further blocks, for the operator's halt, a version or a missing state."""
        head = self._head
        return self._permit.is_halted(head.height) or self.why_incompatible is not None or head.awaits_snapshot

    @property
    def protocol(self) -> int:
        """The ledger's protocol version for the next block."""
        return self._head.protocol

    @property
    def diverged_at(self) -> Height | None:
        """The height of a certified block that this member cannot reproduce, if any."""
        return self._head.diverged_at

    @property
    def why_incompatible(self) -> str | None:
        """Why this member cannot execute the next block, for the operator; None if it can."""
        if self.diverged_at is not None:
            return Message.of(
                "this member's ledger state is wrong, as it cannot reproduce the certified block {diverged_at}: "
                "stop the daemon, run {lepton chain repair}, and start it again",
                diverged_at=self.diverged_at,
            )
        return self._permit.why_incompatible(self._head.cel_version, self._head.protocol)

    def _why_date_unconfirmed(self) -> str | None:
        # A member that is catching up has an old last block, but is not about to sign its child.
        if self._org not in self.members.keys or self.is_behind(0):
            return None
        return self._permit.why_date_unconfirmed(self._head.time_ms, self._now.wall_ms)

    def _tell_consensus(self, item: consensus.Input) -> None:
        self._queue.append(partial(self._step_consensus, item))

    def _tell_gossip(self, item: gossip.Input) -> None:
        self._queue.append(partial(self._step_gossip, item))

    def _tell_mempool(self, item: mempool.Input) -> None:
        self._queue.append(partial(self._step_mempool, item))

    @abstractmethod
    def _step_consensus(self, item: consensus.Input) -> None:
        """Step the consensus and perform its effects. Implemented by `ReplicaEffects`."""

    @abstractmethod
    def _step_gossip(self, item: gossip.Input) -> None: ...

    @abstractmethod
    def _step_mempool(self, item: mempool.Input) -> None: ...

    def _make_mempool(self) -> mempool.Mempool:
        return mempool.Mempool(
            check=self._check_transaction,
            renew=self._resign,
            companions=lambda transaction: companions(self._state, transaction),
        )

    def _encode(self, message: PeerMessage) -> bytes:
        if message is not self._encoded[0]:
            # Encode a message only once if it is written to the vote log and sent, or sent to several peers.
            self._encoded = (message, encode(message, MESSAGE))
        return self._encoded[1]

    def _send(self, peer: OrgId, message: PeerMessage) -> None:
        self._effects.append(Send(peer, self._encode(message)))

    def _find_transaction(self, id_: Digest) -> Transaction | None:
        return self._mempool.get(id_) or self._assembly.find(id_) or self._head.find_transaction(id_)

    def _resign(self, transaction: Transaction) -> Transaction | None:
        """Sign this member's transaction again with its current key. The id stays: it does not cover the signature."""
        key = self._head.members.keys.get(self._org)
        signer = None if key is None or transaction.body.org != self._org else self.keyring.signer(key)
        if signer is None:
            return None
        return Transaction(transaction.body, Signature(signer.sign(transaction_signing_bytes(transaction.body))))

    def _check_transaction(self, transaction: Transaction, wall_ms: int) -> None:
        head = self._head
        try:
            check_transaction(self._state, head.chain_id, wall_ms, head.members, transaction, self._verify)
        except Unacceptable as error:
            # A new node key is on the ledger one block before it is used, so a member further behind may not know it.
            if error.code == "bad-signature" and self.is_behind(1):
                raise Unacceptable("unknown-key", f"{transaction.body.org} may have a newer node key.") from error
            raise
