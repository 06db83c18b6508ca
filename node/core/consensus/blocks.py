"""This member's part in one round of consensus: it proposes, prepares, commits and decides a block.

`consensus.py` gives the protocol. Here, `_try_propose` runs whenever a proposal may have become possible, and
`_advance` whenever a vote arrives or a block has been executed. Each takes the next step that the state allows.

Rules:

- In round 0, the proposer builds a block once it has work. In a later round it waits for a quorum of round changes, and
  builds a new block only if they do not require an earlier one (`justification.choose`).
- A member prepares only the current round's proposal, and commits it only after a quorum has prepared it in that round.
- A new proposal must be dated within the network's tolerance of a member's clock (`messages`). That doesn't help if a
  quorum's clocks share an error. So a member also doesn't propose, prepare or commit a block that is more than 400 days
  after both its parent and the last confirmed date (docs/unattended.md#confirm-the-date-after-a-long-pause). It still
  changes rounds, and accepts such a block once it is final. This only withholds votes, so it affects neither safety nor
  the protocol version.

The fast path is that of SBFT (Golan Gueta et al., arXiv:1804.01626), without its collectors:

- Prepares from all members in round 0 make a block final without commits. That takes two message delays instead of
  three, and half the votes. The certificate has `ALL_PREPARED` in place of a round.
- For safety, a round change without a lock reports what its sender prepared in round 0. If a block became final on the
  fast path, every honest member names it. So when all but f of the round changes name one block and none claims a lock,
  the proposer must propose that block again, and every member checks this.
- A member with a quorum of prepares waits for the rest for at most 1/40 of the round timeout, or until another member
  commits. It waits only at the first height, at every 16th, and if the proposal carries an all-prepared certificate for
  the parent. All members therefore wait at the same heights, and an offline member costs one wait per 16 blocks. It
  also costs a round timeout whenever it is the proposer.
- A member that decided without committing sends its commit to any peer that commits later (`messages`), since that peer
  missed a prepare.

Invariants:

- A member votes for a block, or decides it, only after executing it.
- `PersistVotes` comes before the `Broadcast` of the same vote.

What a failure discards:

- A block whose round ended while it was being built is discarded. So is one that late round changes rule out.
- A crash cannot discard a block that this member's votes may have made final, because it was logged with those votes.
"""

from dataclasses import replace

from node.base.types import ALL_PREPARED, Block, Certificate, PreparedBlock, RoundChange, VoteKind
from node.core.consensus.effects import BuildBlock, Decide, ExecuteBlock, PersistVotes
from node.core.consensus.height_state import Uncommitted
from node.core.consensus.justification import Choice, choose
from node.core.consensus.rounds import Rounds

WAIT_SHARE = 40
"""Before committing, a member waits 1/40 of round 0's timeout for the remaining prepares (the fast path)."""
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
        if state.decided or not self._is_voter:
            return
        proposer = self._members.proposer(state.context.height, state.round)
        if proposer != self._org or not self._may_propose():
            return
        if state.building_round == state.round:
            return  # `_on_built` continues.
        prepared: PreparedBlock | None = None
        if state.round == 0:
            if not state.has_work:
                return
        else:
            choice = self._choose()
            if choice is None:
                return
            prepared = choice.prepared
        if prepared is None:
            state.building_round = state.round
            self._effects.append(BuildBlock(state.context.height, state.round))
        elif prepared.block.digest in state.executed:
            self._propose(prepared.block)
        else:
            # A proposal is also a prepare, so this member must execute the earlier block first.
            self._effects.append(ExecuteBlock(prepared.block))

    def _choose(self) -> Choice | None:
        """What this round's round changes require the proposer to propose; None if they justify nothing yet."""
        state = self._state
        round_changes = state.round_changes.of_round(state.round)
        return choose(round_changes, self._members, state.evidence)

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
            return
        state = self._state
        round_changes: tuple[RoundChange, ...] = ()
        certificate: Certificate | None = None
        if state.round > 0:
            choice = self._choose()
            # Round changes that arrived while the block was built may require another block.
            if choice is None or not _allows(choice, block):
                self._try_propose()
                return
            round_changes = choice.round_changes
            # A block that is repeated only because of the fast path has no prepares to show.
            if choice.prepared is not None and choice.prepared.certificate.signatures:
                certificate = choice.prepared.certificate
        ids = tuple(transaction.id for transaction in block.transactions)
        proposal = state.signer.proposal(block, ids, round_changes, certificate)
        first_block = self._keep_first(block)
        self._effects.append(PersistVotes((*first_block, proposal)))
        self._send_own(proposal)

    def _keep_first(self, block: Block) -> tuple[PreparedBlock, ...]:
        """Record the block prepared in round 0, and return it for the vote log: the fast path can make it final."""
        state = self._state
        if state.round > 0:
            return ()
        no_prepares = Certificate(state.context.height, 0, block.digest, ())
        state.first = PreparedBlock(block, no_prepares)
        state.keep_evidence(self._org, state.first)
        return (state.first,)

    def _on_executed(self, block: Block) -> None:
        state = self._state
        if state.decided or block.header.height != state.context.height:
            return
        if block.last_certificate is not None:
            # Execution has verified this certificate.
            proofs = self._equivocations.check_final_votes(block.last_certificate)
            self._prove(*proofs)
        state.keep_executed(block)
        self._advance()
        if not state.decided:
            self._try_propose()

    def _advance(self) -> None:
        """Prepare, commit or decide, if the votes and executed blocks allow it.

        It stops after signing a vote, because `_send_own` counts that vote and then calls this method again.
        """
        state = self._state
        if state.decided:
            return
        proposed = self._votable_proposal()
        if proposed is not None:
            if state.signer.signed(VoteKind.PREPARE) is None:
                self._prepare(proposed)
                return
            if state.signer.signed(VoteKind.COMMIT) is None:
                committed = self._try_commit(proposed)
                if committed:
                    return
        self._try_decide()

    def _votable_proposal(self) -> Block | None:
        """This round's proposed block, if this member has executed it and may vote for it."""
        state = self._state
        if state.proposed is None or not self._is_voter:
            return None
        block = state.executed.get(state.proposed)
        if block is None or self._is_date_unconfirmed(block):
            return None
        return block

    def _prepare(self, block: Block) -> None:
        prepare = self._state.signer.vote(VoteKind.PREPARE, block.digest)
        first_block = self._keep_first(block)
        self._effects.append(PersistVotes((*first_block, prepare)))
        self._send_own(prepare)

    def _try_commit(self, block: Block) -> bool:
        """Lock and commit the block if a quorum has prepared it. Returns whether this member did."""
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
        if state.round > 0:
            return False
        if any(commit.block == prepares.block for commit in state.commits.of_round(0)):
            return False
        if len(prepares.signatures) == len(self._members.members):
            return True  # `_try_decide` takes the fast path next.
        if state.commit_at_ms is None:
            if not _expects_all_prepares(block):
                return False
            wait_ms = self._timeout_ms(0) // WAIT_SHARE
            state.commit_at_ms = self._now.mono_ms + wait_ms
        return self._now.mono_ms < state.commit_at_ms

    def _on_wait_over(self) -> None:
        state = self._height_state
        if state is None or state.commit_at_ms is None or state.commit_at_ms > self._now.mono_ms:
            return
        self._advance()
        # A member that may no longer sign did not commit, and must not be woken for it again.
        state.commit_at_ms = None

    def _try_decide(self) -> None:
        """Decide an executed block that has the prepares of all members in round 0, or a quorum of commits."""
        state = self._state
        rounds = state.commits.rounds_with(self._members.quorum)
        for digest, block in state.executed.items():
            prepares = state.prepares.certificate(state.context.height, 0, digest, len(self._members.members))
            if prepares is not None:
                self._decide_fast(block, prepares)
                return
            for round_ in rounds:
                certificate = state.commits.certificate(state.context.height, round_, digest, self._members.quorum)
                if certificate is not None:
                    state.end()
                    self._effects.append(Decide(block, certificate))
                    return

    def _decide_fast(self, block: Block, prepares: Certificate) -> None:
        """Decide without commits.

        This is safe: in later rounds every honest member's round change names this block, so no other can be proposed.
        """
        state = self._state
        state.end()
        if self._is_voter and state.round == 0 and state.signer.signed(VoteKind.COMMIT) is None:
            # A peer that missed a prepare will still need this member's commit.
            self._uncommitted = Uncommitted(state.context.height, block.digest, state.signer)
        certificate = replace(prepares, round=ALL_PREPARED)
        self._effects.append(Decide(block, certificate))


def _allows(choice: Choice, block: Block) -> bool:
    """Whether the round changes leave the proposer free, or require exactly this block."""
    return choice.prepared is None or choice.prepared.block.digest == block.digest


def _expects_all_prepares(block: Block) -> bool:
    """Whether members wait for the fast path at this block's height.

    The result depends only on the proposal, so all members wait at the same heights. Otherwise a member that commits
    immediately would make the others wait in vain.
    """
    parent_certificate = block.last_certificate
    if parent_certificate is None:
        return True  # The first block has no parent to go by.
    if parent_certificate.round == ALL_PREPARED:
        return True
    return block.header.height % RETRY_HEIGHTS == 0
