"""Checks received messages, reports faulty senders, and acts on valid messages."""

from typing import assert_never

from node.base.types import (
    OrgId,
    PreparedBlock,
    Proposal,
    RoundChange,
    SendTo,
    Vote,
    VoteKind,
    header_digest,
    statement_of,
    vote_signing_bytes,
)
from node.core.consensus.blocks import Blocks
from node.core.consensus.effects import ExecuteProposal, PersistVotes
from node.core.consensus.inputs import ConsensusMessage, height_of
from node.core.consensus.justification import check_prepared_block, check_proposal, check_round_change, is_fresh
from node.core.consensus.rounds import ROUND_MAX


class Messages(Blocks):
    """Processes proposals, votes, round changes and prepared blocks of the current height."""

    def _receive(self, peer: OrgId, message: ConsensusMessage) -> None:
        height = height_of(message)
        if height == self.height + 1 and not isinstance(message, PreparedBlock):
            # One message of each kind and peer is enough to enter the next height; round changes repeat the rest.
            kind = message.kind.name if isinstance(message, Vote) else type(message).__name__
            self._early[peer, kind] = message
            return
        if self._height_state is None or height > self.height:
            return
        if not isinstance(message, PreparedBlock) and message.org != peer:
            self._fault(peer, f"sent a message of {message.org} as its own")
            return
        round_ = message.certificate.round if isinstance(message, PreparedBlock) else message.round
        if not 0 <= round_ <= ROUND_MAX:
            self._fault(peer, f"sent a message for invalid round {round_}")
            return
        if not isinstance(message, PreparedBlock):
            self._prove(self._equivocations.record_vote(statement_of(message)))
        if isinstance(message, Vote) and message.kind is VoteKind.COMMIT:
            self._answer_commit(message)
        if height < self.height or self._height_state.decided or peer not in self._members.keys:
            return
        match message:
            case Proposal():
                self._on_proposal(message)
            case Vote():
                self._on_vote(message)
            case RoundChange():
                self._on_round_change(message)
            case PreparedBlock():
                self._on_prepared_block(peer, message)
            case _:
                assert_never(message)

    def _answer_commit(self, commit: Vote) -> None:
        """Send our commit to a member that still needs commits for the last height.

        This member decided that height on the fast path. A member that sends a commit lacks one of the prepares.
        """
        last = self._uncommitted
        if last is None or (commit.height, commit.block) != (last.height, last.block) or commit.org in last.answered:
            return
        if commit.org == self._org or self._sign_from is None or last.height < self._sign_from:
            return
        last.answered.add(commit.org)
        own = last.signer.signed(VoteKind.COMMIT)
        if own is None:
            own = last.signer.vote(VoteKind.COMMIT, last.block)
            self._effects.append(PersistVotes((own,)))
        self._effects.append(SendTo(commit.org, own))

    def _on_proposal(self, proposal: Proposal) -> None:
        state = self._state
        if proposal.round < state.round:
            return
        digest = header_digest(proposal.header)
        if proposal.round == state.round and state.proposal is not None:
            if digest != state.proposed:
                self._fault(proposal.org, f"made two proposals in round {proposal.round}")
            return
        reason = check_proposal(state.context, proposal)
        if reason is None and is_fresh(proposal, self._members):
            # A block that is proposed again keeps its old time, so only new blocks are checked against the clock.
            ahead_ms = proposal.header.time_ms - self._now.wall_ms
            # If the parent's time is ahead of all clocks, one millisecond later is the best that a proposer can do.
            is_earliest_allowed = proposal.header.time_ms == state.context.parent_time_ms + 1
            distance_ms = 0 if ahead_ms > 0 and is_earliest_allowed else abs(ahead_ms)
            if distance_ms > self._parameters.time_tolerance_ms:
                reason = f"is {distance_ms} ms off this member's clock"
        if reason is not None:
            self._fault(proposal.org, f"its proposal for round {proposal.round} {reason}")
            return
        for change in proposal.round_changes:
            self._prove(self._equivocations.record_vote(statement_of(change)))
        if proposal.prepared is not None:
            self._prove(*self._equivocations.check_certificate_votes(VoteKind.PREPARE, proposal.prepared))
        if proposal.round > state.round:
            self._enter(proposal.round)
        for change in proposal.round_changes:
            state.round_changes.add(change)
            state.note_round(change.org, change.round)
        state.proposal, state.proposed = proposal, digest
        if self._is_first(proposal.prepare):
            state.prepares.add(proposal.prepare)
        self._note_active(proposal.org, proposal.round)
        for vote in state.prepares.of_round(state.round):
            self._expose_conflict(vote)
        if digest in state.executed:
            self._advance()
        else:
            self._effects.append(ExecuteProposal(proposal))

    def _on_vote(self, vote: Vote) -> None:
        state = self._state
        if vote.kind not in (VoteKind.PREPARE, VoteKind.COMMIT):
            self._fault(vote.org, f"sent a vote of kind {vote.kind.name}")
            return
        if vote.kind is VoteKind.PREPARE and vote.round < state.round:
            return
        if vote.kind is VoteKind.PREPARE and state.is_locked_by(vote.round, vote.block):
            # A quorum's prepares are verified already. One more changes nothing, so its signature is not verified.
            state.seconded.add(vote.org)
            self._note_active(vote.org, vote.round)
            return
        if not self._is_first(vote):
            return
        signed = vote_signing_bytes(self._chain, vote.kind, vote.height, vote.round, vote.block)
        if not self._verify(self._members.keys[vote.org], signed, vote.signature):
            self._fault(vote.org, f"its {vote.kind.name.lower()} in round {vote.round} has an invalid signature")
            return
        state.votes(vote.kind).add(vote)
        self._note_active(vote.org, vote.round)
        self._expose_conflict(vote)
        self._advance()

    def _is_first(self, vote: Vote) -> bool:
        """Whether this is the member's first vote of its kind in the round. Reports a vote for a different block."""
        known = self._state.votes(vote.kind).find(vote.org, vote.round)
        if known is not None and known.block != vote.block:
            self._fault(vote.org, f"signed two {vote.kind.name.lower()}s in round {vote.round}")
        return known is None

    def _expose_conflict(self, vote: Vote) -> None:
        """If a member prepares another block, the proposer made two proposals: send that member ours as evidence."""
        state = self._state
        if state.proposal is None or vote.round != state.round or vote.block == state.proposed:
            return
        if vote.org in state.contradicted or vote.org in (state.proposal.org, self._org):
            return
        state.contradicted.add(vote.org)
        self._effects.append(SendTo(vote.org, statement_of(state.proposal)))

    def _on_round_change(self, message: RoundChange) -> None:
        state = self._state
        known = state.round_changes.find(message.org)
        if known is not None and known.round >= message.round:
            if known.round == message.round and known != message:
                self._fault(message.org, f"signed two round changes for round {message.round}")
            return
        reason = "asks for round 0" if message.round == 0 else check_round_change(state.context, message)
        if reason is not None:
            self._fault(message.org, f"its round change {reason}")
            return
        state.round_changes.add(message)
        self._note_active(message.org, message.round)
        target = state.round_changes.supported_above(state.round, self._members.faults_max + 1)
        if target is not None and self._is_voter:
            self._change_round(target)
        self._try_propose()

    def _on_prepared_block(self, peer: OrgId, message: PreparedBlock) -> None:
        state = self._state
        known = state.evidence.get(message.claim)
        if known is not None:
            # Record the block for this peer too, because its first sender may replace it with another.
            state.keep_evidence(peer, known)
            return
        reason = check_prepared_block(state.context, message)
        if reason is not None:
            self._fault(peer, f"its prepared block {reason}")
            return
        self._prove(*self._equivocations.check_certificate_votes(VoteKind.PREPARE, message.certificate))
        state.keep_evidence(peer, message)
        self._try_propose()
