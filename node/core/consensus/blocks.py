"""Proposes, prepares, commits and decides blocks."""

from dataclasses import replace

from node.base.types import ALL_PREPARED, Block, Certificate, PreparedBlock, RoundChange, VoteKind
from node.core.consensus.effects import BuildBlock, Decide, ExecuteBlock, PersistVotes
from node.core.consensus.height_state import Uncommitted
from node.core.consensus.justification import choose
from node.core.consensus.rounds import Rounds

WAIT_SHARE = 40
"""Before committing, a member waits 1/40 of round 0's time-out for the remaining prepares (the fast path)."""
RETRY_HEIGHTS = 16
"""At every 16th height members try the fast path again, even if the parent block needed commits."""


class Blocks(Rounds):
    """This member's own proposals, prepares and commits."""

    def _on_work(self) -> None:
        state = self._state
        if state.decided or state.has_work or not self._is_voter:
            return
        state.has_work = True
        self._start_timer()
        self._try_propose()

    def _try_propose(self) -> None:
        state = self._state
        if (
            state.decided
            or not self._is_voter
            or self._members.proposer(state.context.height, state.round) != self._org
        ):
            return
        if not self._may_propose() or state.building_round == state.round:
            return
        prepared: PreparedBlock | None = None
        if state.round == 0:
            if not state.has_work:
                return
        else:
            choice = choose(state.round_changes.of_round(state.round), self._members, state.evidence)
            if choice is None:
                return
            prepared = choice.prepared
        if prepared is None:
            state.building_round = state.round
            self._effects.append(BuildBlock(state.context.height, state.round))
        elif prepared.block.digest in state.executed:
            self._propose(prepared.block)
        else:
            self._effects.append(ExecuteBlock(prepared.block))

    def _may_propose(self) -> bool:
        """Whether this member has neither proposed nor prepared a block in this round."""
        state = self._state
        return state.signer.signed(VoteKind.PREPARE) is None and state.proposal is None

    def _on_built(self, round_: int, block: Block) -> None:
        state = self._state
        if state.decided or state.round != round_ or state.building_round != round_:
            return
        state.building_round = None
        if self._may_propose():
            state.keep_executed(block)
            self._propose(block)

    def _propose(self, block: Block) -> None:
        if self._is_date_unconfirmed(block):
            return None
        state = self._state
        round_changes: tuple[RoundChange, ...] = ()
        prepared: PreparedBlock | None = None
        if state.round > 0:
            choice = choose(state.round_changes.of_round(state.round), self._members, state.evidence)
            # Round changes that arrived while the block was built may demand another block.
            if choice is None or (choice.prepared is not None and choice.prepared.block.digest != block.digest):
                return self._try_propose()
            round_changes, prepared = choice.round_changes, choice.prepared
        ids = tuple(transaction.id for transaction in block.transactions)
        certificate = None if prepared is None or not prepared.certificate.signatures else prepared.certificate
        proposal = state.signer.proposal(block, ids, round_changes, certificate)
        self._effects.append(PersistVotes((*self._keep_first(block), proposal)))
        return self._send_own(proposal)

    def _keep_first(self, block: Block) -> tuple[PreparedBlock, ...]:
        """Record the block prepared in round 0. It must be persisted, because the fast path can make it final."""
        state = self._state
        if state.round > 0:
            return ()
        state.first = PreparedBlock(block, Certificate(state.context.height, 0, block.digest, ()))
        state.keep_evidence(self._org, state.first)
        return (state.first,)

    def _on_executed(self, block: Block) -> None:
        state = self._state
        if state.decided or block.header.height != state.context.height:
            return
        if block.last_certificate is not None:
            # Execution has verified this certificate.
            self._prove(*self._equivocations.check_final_votes(block.last_certificate))
        state.keep_executed(block)
        self._advance()
        if not state.decided:
            self._try_propose()

    def _advance(self) -> None:
        """Prepare, commit or decide, if the votes and executed blocks allow it."""
        state = self._state
        if state.decided:
            return
        proposed = None if state.proposed is None else state.executed.get(state.proposed)
        if proposed is not None and self._is_voter and not self._is_date_unconfirmed(proposed):
            if state.signer.signed(VoteKind.PREPARE) is None:
                prepare = state.signer.vote(VoteKind.PREPARE, proposed.digest)
                self._effects.append(PersistVotes((*self._keep_first(proposed), prepare)))
                return self._send_own(prepare)
            if state.signer.signed(VoteKind.COMMIT) is None and self._lock(proposed):
                return None
        return self._try_decide()

    def _lock(self, block: Block) -> bool:
        state = self._state
        prepares = state.prepares.certificate(state.context.height, state.round, block.digest, self._members.quorum)
        if prepares is None or self._waits_for_all(block, prepares):
            return False
        state.commit_at_ms = None
        state.lock = PreparedBlock(block, prepares)
        state.keep_evidence(self._org, state.lock)
        commit = state.signer.vote(VoteKind.COMMIT, block.digest)
        # After a restart this member must still know the block that its commit may have made final.
        self._effects.append(PersistVotes((state.lock, commit)))
        self._send_own(commit)
        return True

    def _waits_for_all(self, block: Block, prepares: Certificate) -> bool:
        """Whether to delay the commit: in round 0 the prepares of all members make the block final without commits.

        A commit of another member ends the delay: that member lacks a prepare, so it needs a quorum of commits.
        """
        state = self._state
        if state.round > 0 or any(commit.block == prepares.block for commit in state.commits.of_round(0)):
            return False
        if len(prepares.signatures) == len(self._members.members):
            return True
        if state.commit_at_ms is None:
            if not _expects_all_prepares(block):
                return False
            state.commit_at_ms = self._now.mono_ms + self._timeout_ms(0) // WAIT_SHARE
        return self._now.mono_ms < state.commit_at_ms

    def _on_wait_over(self) -> None:
        state = self._height_state
        if state is None or state.commit_at_ms is None or state.commit_at_ms > self._now.mono_ms:
            return
        self._advance()
        # A member that may no longer sign did not commit, and must not be woken for it again.
        state.commit_at_ms = None

    def _try_decide(self) -> None:
        state = self._state
        rounds = state.commits.rounds_with(self._members.quorum)
        for digest, block in state.executed.items():
            prepares = state.prepares.certificate(state.context.height, 0, digest, len(self._members.members))
            if prepares is not None:
                return self._decide_fast(block, prepares)
            for round_ in rounds:
                certificate = state.commits.certificate(state.context.height, round_, digest, self._members.quorum)
                if certificate is not None:
                    state.end()
                    self._effects.append(Decide(block, certificate))
                    return None
        return None

    def _decide_fast(self, block: Block, prepares: Certificate) -> None:
        """Decide without commits.

        This is safe: in later rounds every correct member's round change names this block, so no other can be proposed.
        """
        state = self._state
        state.end()
        if self._is_voter and state.round == 0 and state.signer.signed(VoteKind.COMMIT) is None:
            self._uncommitted = Uncommitted(state.context.height, block.digest, state.signer)
        self._effects.append(Decide(block, replace(prepares, round=ALL_PREPARED)))


def _expects_all_prepares(block: Block) -> bool:
    """Whether members wait for the fast path at this block's height.

    The result depends only on the proposal, so all members wait at the same heights. Otherwise a member that commits
    immediately would make the others wait in vain.
    """
    parent = block.last_certificate
    return parent is None or parent.round == ALL_PREPARED or block.header.height % RETRY_HEIGHTS == 0
