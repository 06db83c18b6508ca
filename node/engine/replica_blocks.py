"""Builds, assembles, executes and commits blocks."""

from node.base.types import Block, Certificate, CertifiedBlock, OrgId, PeerFault, Proposal
from node.core import consensus, gossip
from node.engine.replica_base import ReplicaBase
from node.engine.replica_io import CommitBlock
from node.ledger.apply import Executed
from node.ledger.errors import Diverged, InvalidBlock


class ReplicaBlocks(ReplicaBase):
    """From a proposal or a fetched block to `CommitBlock`."""

    def _build_deferred_proposal(self) -> None:
        if self._deferred_proposal is None or (
            len(self._mempool) == 0 and self._now.mono_ms < self._peer_mempool_deadline_ms
        ):
            return
        wanted, self._deferred_proposal = self._deferred_proposal, None
        count_max = self._proposal_size.transactions_max(wanted.round)
        built = self._head.build(self._mempool.candidates(wanted.height), self._now, count_max)
        # Otherwise its time follows from its parent's, and an earlier run may have built the same block.
        if built.block.header.time_ms > self._head.time_ms + 1:
            self._twins.record_created(built.block.digest)
        self._tell_consensus(consensus.BlockBuilt(wanted.round, built.block))

    def _begin_assembly(self, proposal: Proposal) -> None:
        reason = self._assembly.begin(proposal)
        if reason is not None:
            self._effects.append(PeerFault(proposal.org, f"its proposal {reason}"))
        self._assemble()

    def _assemble(self) -> None:
        proposer = self._assembly.proposer
        if proposer is None:
            return
        block = self._assembly.finish()
        missing = self._assembly.missing
        orgs = () if self._assembly.is_misled else self._head.members.orgs
        others = (org for org in orgs if org not in (proposer, self._org))
        self._tell_gossip(gossip.BodiesWanted(missing, (proposer, *others) if missing else ()))
        if block is not None:
            self._execute(block, proposer)

    def _execute(self, block: Block, author: OrgId) -> None:
        if self._committing is not None or self.diverged_at is not None:
            return
        try:
            self._head.execute(block)
        except InvalidBlock as error:
            self._effects.append(PeerFault(author, f"its block {block.header.height} is invalid: {error}"))
            return
        self._tell_consensus(consensus.BlockExecuted(block))

    def _apply(self, apply: gossip.ApplyBlock) -> None:
        if self._committing is not None or self.is_halted:
            # The consensus has decided this height already. A halted member keeps the block until the halt ends.
            return
        certified = apply.certified
        if self._is_excluded(certified.block.header):
            reason = f"its block {certified.block.header.height} is not an ancestor of the checkpoint"
            self._tell_gossip(gossip.BlockRefused(apply.peer, reason))
            return
        try:
            executed = self._head.check_certified(certified)
        except Diverged:
            return  # This member is halted now, and the peer is not at fault.
        except InvalidBlock as error:
            reason = f"its block {certified.block.header.height} is invalid: {error}"
            self._tell_gossip(gossip.BlockRefused(apply.peer, reason))
            return
        self._commit(executed, certified.certificate, durable=not apply.followed)

    def _commit(self, executed: Executed, certificate: Certificate, *, durable: bool) -> None:
        assert self._committing is None, "one block at a time"
        certified = CertifiedBlock(executed.block, certificate)
        self._committing = CommitBlock(certified, executed.receipts, executed.writes, durable)
        self._effects.append(self._committing)
