"""One member's ledger as a deterministic state machine: its mempool, gossip, consensus and block execution.

`step` takes one input and the time, and returns the effects that `loop.py` performs. It reads the store, but never
writes to it, and uses no clock or network. The daemon, the tests and the simulator all run this class.

The cores do not know each other. `_tell_mempool`, `_tell_gossip` and `_tell_consensus` queue an input for one of them.
`_drain` runs the queue, and turns each core's effects into inputs of another or into effects of the replica. A block
takes this route, through the base classes in `replica_messages`, `replica_effects`, `replica_blocks` and
`replica_base`:

1. `Submitted` gives a transaction to the mempool. If it is admitted, gossip sends it to all members.
2. When a transaction or the heartbeat is due, or a change of members is queued, the consensus gets `WorkAvailable`.
3. At the proposer, the consensus returns `BuildBlock`. The replica executes pending transactions (`ledger/apply.py`).
4. At the other members, it returns `ExecuteProposal`. A proposal has only transaction ids, so the replica takes the
   bodies from the mempool, fetches missing ones, and executes the block. Only a valid block becomes `BlockExecuted`.
5. The consensus votes. Its `PersistVotes` and `Broadcast` become `AppendVotes` and `Send`, in the same order.
6. Its `Decide` becomes `CommitBlock`. On `BlockStored`, the replica removes the block's transactions from the mempool,
   and starts the next height.

A member that missed a block fetches it with its certificate, verifies that, executes the block, and joins at step 6.
Below a checkpoint, the block must also be the checkpoint's ancestor (`ledger/ancestry.py`).

Invariants:

- A block is committed only with a valid certificate, and only if this member computed the same header.
- At most one block is being committed, and the input after `CommitBlock` is `BlockStored`.
- Consensus starts a height only when all earlier blocks are durable. A run of fetched blocks shares one sync.
- This member signs nothing while its vote log may be incomplete. It still follows the ledger. See
  docs/internals/consensus.md#losing-the-vote-log.

What a failure discards:

- An invalid proposal or fetched block is discarded, and its sender gets a `PeerFault`. The state is untouched, because
  execution only returns its writes. The transactions in the mempool stay pending.
- If a certified block gives another result here, the local state is wrong. The replica halts until it is repaired.
- A crash discards the mempool, the peers' votes and all executed candidates. After a power loss, fetched blocks that
  were not synced yet are fetched again.
"""

from collections.abc import Mapping
from typing import assert_never

from node.base.ports import Silence
from node.base.types import (
    Certificate,
    CertifiedBlock,
    Height,
    Instant,
    LinkChanged,
    OrgId,
    PauseBlockSync,
    PeerFault,
    PublicKey,
    Tick,
    earliest,
)
from node.core import consensus, gossip, mempool
from node.engine.replica_io import (
    AppendVotes,
    BlockStored,
    CommitBlock,
    Effect,
    EndSilence,
    FlushBlocks,
    HaltAt,
    Input,
    KeepSilent,
    PeerSent,
    ProgressReceived,
    Pruned,
    ReportEvidence,
    Send,
    SetAsideVoteLog,
    SnapshotApplied,
    Started,
    SubmissionAccepted,
    Submitted,
    TwinStopped,
)
from node.engine.replica_messages import ReplicaMessages
from node.engine.twin_detector import TwinDetector
from node.engine.vote_writes import merge_vote_writes
from node.ledger.certificates import has_signed

__all__ = [
    "AppendVotes",
    "BlockStored",
    "CommitBlock",
    "Effect",
    "EndSilence",
    "FlushBlocks",
    "HaltAt",
    "Input",
    "KeepSilent",
    "PeerFault",
    "PeerSent",
    "ProgressReceived",
    "Pruned",
    "Replica",
    "ReportEvidence",
    "Send",
    "SetAsideVoteLog",
    "SnapshotApplied",
    "Started",
    "SubmissionAccepted",
    "Submitted",
    "TwinStopped",
]

PEER_MEMPOOL_WAIT_MS = 250
"""How long a proposer with an empty mempool waits for a newly connected peer to send its pending transactions."""


class Replica(ReplicaMessages):
    """The ledger's state machine. The first input to `step` must be `Started`."""

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        moments = [
            self._consensus.wake_at,
            self._gossip.wake_at,
            self._mempool.wake_at,
            self._permit.wake_at,
            self._evidence.wake_at,
        ]
        if not self._work_announced and not self.is_halted:
            moments.append(self._heartbeat_at_ms)
            moments.append(self._mempool.due_at)
        if self._deferred_proposal is not None:
            moments.append(self._peer_mempool_deadline_ms)
        return earliest(*moments)

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order. Only `BlockStored` may follow `CommitBlock`."""
        is_committing = self._committing is not None
        assert is_committing == isinstance(input, BlockStored), (
            "BlockStored must come immediately after CommitBlock and at no other time"
        )
        self._now = now
        self._state.forget()  # Trims the read cache.
        self._effects = []
        self._dispatch(input)
        self._drain()
        self._flush_fetched_blocks()
        self._announce_work()
        return merge_vote_writes(self._effects)

    def _dispatch(self, input: Input) -> None:
        match input:
            case Started():
                self._start()
            case PeerSent(peer, message):
                self._receive(peer, message)
            case LinkChanged(peer, up):
                self._link(peer, up)
            case Submitted(transactions):
                for transaction in transactions:
                    self._twins.record_created(transaction.id)
                    self._tell_mempool(mempool.OwnTransaction(transaction))
            case BlockStored(height):
                self._committed(height)
            case PauseBlockSync(active):
                self._tell_gossip(PauseBlockSync(active))
            case SnapshotApplied():
                self._state.replaced()  # Clears the read cache.
                self._resume_from_snapshot()
            case Pruned():
                # Announce it now, or members that are behind would ask for deleted blocks.
                self._head.reload_base()
                self._announce_head()
            case Tick():
                self._tick()
            case HaltAt(height):
                self._halt(height)
            case EndSilence():
                if self.recovery_refusal is None:
                    # A silence that ends at the next height lets this member sign again at once.
                    silence = Silence(until=Height(self.height + 1), recovered_at=self.height)
                    self._suspend_signing(silence)
            case TwinStopped():
                self._resume_after_twin()
            case consensus.DateConfirmed(time_ms):
                self._permit.confirmed_ms = time_ms
                self._tell_consensus(input)
            case _:
                assert_never(input)

    def _flush_fetched_blocks(self) -> None:
        """If catch-up stopped before a sync, make the fetched blocks durable before this member signs anything."""
        if self._committing is not None or not self._unsynced:
            return
        self._effects.append(FlushBlocks())
        self._begin_height()
        self._drain()

    def _announce_work(self) -> None:
        """Tell the consensus, once per height, that there is a reason for a block."""
        if self._committing is not None or self._work_announced or self.is_halted:
            return
        if not self._has_work():
            return
        self._work_announced = True
        self._tell_consensus(consensus.WorkAvailable())
        self._drain()

    def _start(self) -> None:
        # The heartbeat counts from the last block, so that a restart does not postpone it.
        head_age_ms = max(0, self._now.wall_ms - self._head.time_ms)
        heartbeat_in_ms = max(0, self._head.parameters.heartbeat_ms - head_age_ms)
        self._heartbeat_at_ms = self._now.mono_ms + heartbeat_in_ms
        if self.has_twin:
            self._lose_log()
        last = self._chain.block(self._chain.height())
        if last is not None:
            self._hold_against_log(last)
        self._begin_height()

    def _resume_from_snapshot(self) -> None:
        """Continue from the block of an installed snapshot, and check pending transactions against its state."""
        last = self._chain.block(self._chain.height())
        assert last is not None, "a chain has the block of its own height"
        self._head.advance(last)
        self._hold_against_log(last)
        self._work_announced = False
        self._deferred_proposal = None
        self._assembly.drop()
        self._tell_gossip(gossip.BodiesWanted((), ()))  # Cancels the pending requests.
        pending = tuple(self._mempool.candidates())
        self._mempool = self._make_mempool()
        self._begin_height()
        for transaction in pending:
            self._tell_mempool(mempool.OwnTransaction(transaction))

    def _hold_against_log(self, certified: CertifiedBlock) -> None:
        """Stop signing if the block has a signature by this member that is missing from its vote log.

        This means that an old log was restored, or that another daemon uses the same key. Other votes may be missing
        too, so the log is treated as lost. If the signature is provably new, only the operator can end the silence.
        """
        self._twins.record_final(certified.block)
        for certificate in (certified.block.last_certificate, certified.certificate):
            if certificate is None or self.has_twin:
                continue
            proves_twin = self._twins.would_prove_twin(certificate, certified.block)
            is_unexplained = proves_twin or not self._permit.log_covers(certificate.height)
            if is_unexplained and self._has_own_signature(certificate):
                self._permit.has_twin = proves_twin
                self._lose_log()

    def _has_own_signature(self, certificate: Certificate) -> bool:
        members = self._head.members_at(certificate.height)
        if members is None:
            return False
        key = members.keys.get(self._org)
        # If this member has joined again, the folder has neither keys nor votes of its earlier membership.
        if key is None or self.keyring.signer(key) is None:
            return False
        # Nothing else verifies the parent's certificate in a snapshot, and a lost log counts as a restore.
        return has_signed(self._head.chain_id, self._org, key, certificate, self._verify)

    def _lose_log(self) -> None:
        if self.silence is not None:
            self._effects.append(SetAsideVoteLog())
        self._permit.lose_log()
        self._vote_log = ()
        self._tell_consensus(consensus.SignFrom(None))  # Stops signing.
        for peer in sorted(self._gossip.links):
            self._tell_vote_recovery(LinkChanged(peer, up=True))

    def _resume_after_twin(self) -> None:
        """Search for a height above the twin's last votes. Those may still arrive, and no longer count as new."""
        if not self.has_twin:
            return
        self._permit.has_twin = False
        self._twins = TwinDetector()
        self._lose_log()
        self._tell_vote_recovery(consensus.HeightReached(self.height))

    def _begin_height(self) -> None:
        head = self._head
        self._unsynced = False
        if self.is_halted:
            # The last block may have been fetched: the consensus must neither decide nor sign at its height.
            self._tell_consensus(consensus.DecidedElsewhere())
        else:
            next_height = Height(head.height + 1)
            self._tell_consensus(consensus.StartHeight(next_height, head.members, head.digest, head.time_ms))
            if self._vote_log:
                self._tell_consensus(consensus.VotesRestored(self._vote_log))
                self._vote_log = ()
        self._announce_head()
        self._tell_vote_recovery(consensus.HeightReached(head.height))

    def _announce_head(self) -> None:
        head = self._head
        self._tell_gossip(gossip.HeadChanged(head.height, head.digest, head.base, head.audience))

    def _link(self, peer: OrgId, up: bool) -> None:
        self._tell_gossip(LinkChanged(peer, up))
        self._tell_vote_recovery(LinkChanged(peer, up))
        if up:
            self._peer_mempool_deadline_ms = self._now.mono_ms + PEER_MEMPOOL_WAIT_MS
            self._tell_consensus(consensus.PeerLinked(peer))

    def _halt(self, height: Height | None) -> None:
        """Stop consensus after `height`, or resume if it is None.

        The request is ignored if this member may already have voted at a later height.
        """
        was_halted = self.is_halted
        lowest_allowed: int = self._head.height
        if not was_halted:
            lowest_allowed += 1  # The consensus is already running at the next height.
        if height is not None and height < lowest_allowed:
            return
        self._permit.halt_at = height
        if was_halted and not self.is_halted:
            self._work_announced = False
            # Apply blocks that were fetched during the halt before signing anything.
            self._announce_head()
            self._drain()
            if self._committing is None:
                self._begin_height()

    def _committed(self, height: Height) -> None:
        """Move to the block that the engine has stored, and discard everything that belonged to its height."""
        commit = self._committing
        assert commit is not None, "asserted by step"
        self._committing = None
        certified = commit.certified
        block = certified.block
        assert height == block.header.height, "the block that was handed out is the one on disk"
        self._state.committed(commit.writes)
        keys_before = self._head.keys
        self._head.advance(certified)
        rekeyed = _rekeyed(keys_before, self._head.keys)
        self._proposal_size.decided(certified.certificate.round, len(block.transactions))
        self._hold_against_log(certified)
        self._heartbeat_at_ms = self._now.mono_ms + self._head.parameters.heartbeat_ms
        self._work_announced = False
        self._deferred_proposal = None
        self._assembly.drop()
        self._report_evidence()
        self._tell_gossip(gossip.BodiesWanted((), ()))  # Cancels the pending requests.
        self._tell_mempool(mempool.BlockCommitted(block.transactions, block.header.time_ms, rekeyed))
        if commit.durable:
            self._begin_height()
        else:
            # More fetched blocks follow. The next height starts after the sync that covers them all.
            self._unsynced = True
            self._tell_consensus(consensus.DecidedElsewhere())
            self._announce_head()

    def _tick(self) -> None:
        now_ms = self._now.mono_ms
        if _is_due(self._consensus.wake_at, now_ms):
            self._tell_consensus(Tick())
        if _is_due(self._gossip.wake_at, now_ms):
            self._tell_gossip(Tick())
        if _is_due(self._mempool.wake_at, now_ms):
            self._tell_mempool(Tick())
        if _is_due(self._permit.wake_at, now_ms):
            self._tell_vote_recovery(Tick())
        if _is_due(self._evidence.wake_at, now_ms):
            self._report_evidence()

    def _report_evidence(self) -> None:
        for first, second in self._evidence.take_due(self._now):
            self._effects.append(ReportEvidence(first, second))

    def _has_work(self) -> bool:
        # A change of members must not wait until someone submits a transaction.
        # See GoQuorum issue 796 and Besu issue 8425.
        if self._head.has_pending_membership_change:
            return True
        due_at = earliest(self._heartbeat_at_ms, self._mempool.due_at)
        return _is_due(due_at, self._now.mono_ms)


def _rekeyed(before: Mapping[OrgId, PublicKey], after: Mapping[OrgId, PublicKey]) -> frozenset[OrgId]:
    """The organisations whose node key a block added, changed or removed. Their pending transactions may be invalid."""
    orgs = before.keys() | after.keys()
    return frozenset(org for org in orgs if before.get(org) != after.get(org))


def _is_due(moment_ms: int | None, now_ms: int) -> bool:
    return moment_ms is not None and moment_ms <= now_ms
