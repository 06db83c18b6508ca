"""Timers and round changes of the consensus."""

from node.base.types import OrgId, SendTo, VoteKind
from node.core.consensus.base import ConsensusBase
from node.core.consensus.effects import Broadcast, PersistVotes

ROUND_MAX = 1 << 32
"""Messages of higher rounds are rejected: no correct member gets there, and round + 1 still fits the encoding."""
_DOUBLINGS_MAX = 32


class Rounds(ConsensusBase):
    """Decides when this member leaves a round."""

    def _timeout_ms(self, round_: int) -> int:
        doubled = self._parameters.round_timeout_ms << min(round_, _DOUBLINGS_MAX)
        return min(doubled, self._parameters.round_timeout_max_ms)

    def _start_timer(self) -> None:
        state = self._state
        if state.deadline_ms is None and not state.decided:
            state.deadline_ms = self._now.mono_ms + self._timeout_ms(state.round)

    def _on_tick(self) -> None:
        state = self._state
        if state.deadline_ms is None or state.deadline_ms > self._now.mono_ms:
            return
        if state.round >= ROUND_MAX:
            state.deadline_ms = None
            return
        if state.joined:
            self._change_round(state.round + 1)
        else:
            self._wait_for_quorum()

    def _wait_for_quorum(self) -> None:
        """The time-out passed before a quorum reached this round: send this round's messages again and stay.

        PBFT 4.5.2: a member that moved on alone would stay one round ahead for ever, as capped time-outs are equal.
        """
        state = self._state
        state.waits += 1
        state.deadline_ms = self._now.mono_ms + self._timeout_ms(state.round + state.waits)
        votes = [message for kind in VoteKind if (message := state.signer.signed(kind)) is not None]
        proposer = self._members.proposer(state.context.height, state.round)
        if state.claimed is not None and proposer != self._org:
            self._effects.append(SendTo(proposer, state.claimed))
        self._effects.extend(Broadcast(message) for message in votes)

    def _note_quorum(self) -> None:
        """Restart the round's timer when a quorum has reached the round."""
        state = self._state
        if state.joined or not self._is_voter or not state.is_quorum_here(self._org):
            return
        state.joined = True
        state.deadline_ms = self._now.mono_ms + self._timeout_ms(state.round)

    def _note_active(self, org: OrgId, round_: int) -> None:
        state = self._state
        state.active.add(org)
        state.note_round(org, round_)
        self._note_quorum()
        # Among f + 1 active members at least one is correct, and has a reason for a block.
        if self._is_voter and len(state.active) > self._members.faults_max:
            self._start_timer()

    def _enter(self, round_: int) -> None:
        state = self._state
        state.round = round_
        state.proposal = state.proposed = None
        state.contradicted.clear()
        state.seconded.clear()
        state.building_round = None
        state.commit_at_ms = None
        state.signer.move_to(round_)
        state.deadline_ms = self._now.mono_ms + self._timeout_ms(round_) if self._is_voter else None
        state.joined = state.is_quorum_here(self._org)
        state.waits = 0

    def _change_round(self, round_: int) -> None:
        """QBFT, algorithm 3: enter the round, start its timer, and broadcast a round change."""
        state = self._state
        self._enter(round_)
        message = state.signer.round_change(None if state.lock is None else state.lock.certificate)
        self._effects.append(PersistVotes((message,)))
        proposer = self._members.proposer(state.context.height, round_)
        if state.claimed is not None and proposer != self._org:
            self._effects.append(SendTo(proposer, state.claimed))
        self._send_own(message)
