"""The consensus state machine: the members agree on one block per height, by QBFT (Moniz, arXiv:2002.03613).

Of n members, f = (n - 1) // 3 may be offline or Byzantine. A quorum is 2n // 3 + 1 members, so any two quorums share an
honest one. Each height runs in rounds, and the proposer rotates with the height and the round:

1. Propose: the round's proposer broadcasts a block.
2. Prepare: each member executes the block, and broadcasts a prepare if it computes the same header.
3. Commit: on a quorum of prepares, a member locks the block and broadcasts a commit.
4. Decide: a quorum of commits in one round makes the block final. Those votes are its certificate.
5. Round change: on a timeout, or when f + 1 members are in later rounds, a member broadcasts a round change, which
   reports its lock. The next proposer needs a quorum of them, and must propose the block of the highest lock again.

This file starts heights, restores votes and dispatches inputs. Its base classes have the steps: `blocks` has 1 to 4,
`rounds` has 5, and `messages` checks what peers send.

Invariants:

- A member signs at most one vote of each kind per round, and its round never decreases, even across a restart.
- Honest members never decide different blocks at one height. If a quorum committed a block, every later quorum of round
  changes includes an honest member that locked it, so no other block can be proposed.
- Every signed message is in the vote log before it is sent. A prepare of round 0 is logged with its block, and a commit
  with the block and its prepares.

Differences from the paper:

- A proposal is also its proposer's prepare (PBFT, section 4.2). This saves a message and a verification per member,
  and two conflicting proposals are the same evidence as two conflicting prepares.
- Above round 0, a timeout ends a round only once the member knows that a quorum has reached that round or a later one.
  Until then it resends its messages. Timeouts double only up to a cap, so with independent timers one member could stay
  a round ahead forever (PBFT, section 4.5.2).
- A round change names the prepared block but does not carry it. A separate `PreparedBlock` goes to the next proposer,
  which could not propose the block again without its body.
- A valid proposal of a later round moves a member into that round.
- The timer of round 0 starts only when there is a reason for a block, so an idle network sends no votes.
- Prepares of all members in round 0 make a block final without commits. `blocks` describes this fast path.

What a failure discards:

- If the proposer dies or proposes an invalid block, the round times out. That discards its proposal, but no lock.
- While no quorum is running, no block becomes final. Nothing that was final is lost.
- A crash discards the votes received from peers, which send their current ones again when the link returns. The vote
  log restores this member's round, its votes and every block that they may have made final. It resends the same bytes
  instead of signing again.
"""

from typing import assert_never

from node.base.types import Instant, OrgId, PreparedBlock, SendTo, Tick, VoteKind, earliest
from node.core.consensus.effects import Effect, ExecuteBlock
from node.core.consensus.height_state import HeightState
from node.core.consensus.inputs import (
    BlockBuilt,
    BlockExecuted,
    DateConfirmed,
    DecidedElsewhere,
    Input,
    MessageReceived,
    PeerLinked,
    SignFrom,
    StartHeight,
    StatementForwarded,
    VotesRestored,
    WorkAvailable,
    height_of,
)
from node.core.consensus.justification import HeightContext
from node.core.consensus.messages import Messages
from node.core.consensus.status import HeightStatus, height_status
from node.core.consensus.vote_signer import Signed, VoteSigner


class Consensus(Messages):
    """Agrees on one block per height. `step` is deterministic, and memory use is bounded per member."""

    @property
    def round(self) -> int:
        """The current round of the current height."""
        if self._height_state is None:
            return 0
        return self._height_state.round

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        state = self._height_state
        if state is None:
            return None
        return earliest(state.deadline_ms, state.commit_at_ms)

    @property
    def status(self) -> HeightStatus | None:
        """The state of the current height, for operators; None before the first `StartHeight`."""
        if self._height_state is None:
            return None
        return height_status(self._height_state)

    @property
    def kept(self) -> int:
        """How many messages are in memory: at most a small multiple of the number of members."""
        count = len(self._early) + len(self._equivocations)
        state = self._height_state
        if state is not None:
            count += len(state.prepares) + len(state.commits) + len(state.round_changes) + len(state.evidence)
        return count

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        self._now = now
        self._effects = []
        match input:
            case StartHeight():
                self._start(input)
            case VotesRestored(messages):
                self._restored = messages
                self._restore()
            case MessageReceived(peer, message):
                self._receive(peer, message)
            case DecidedElsewhere():
                # A member that started halted has not begun any height.
                if self._height_state is not None:
                    self._height_state.end()
            case StatementForwarded(_, statement):
                proof = self._equivocations.check_forwarded(statement)
                self._prove(proof)
            case SignFrom(height):
                self._sign_from = height
                self._rejoin()
            case DateConfirmed(time_ms):
                self._confirmed_ms = time_ms
                self._rejoin()
            case WorkAvailable():
                self._on_work()
            case BlockBuilt(round_, block):
                self._on_built(round_, block)
            case BlockExecuted(block):
                self._on_executed(block)
            case PeerLinked(peer):
                self._resend(peer)
            case Tick():
                self._on_tick()
                self._on_wait_over()
            case _:
                assert_never(input)
        return self._effects

    # Heights

    def _start(self, start: StartHeight) -> None:
        assert start.height > self.height, "heights only go up"
        context = HeightContext(
            self._chain, start.height, start.members, start.parent, start.parent_time_ms, self._verify
        )
        key = start.members.keys.get(self._org)
        signer = None
        if key is not None:
            signer = self._keyring.signer(key)
        vote_signer = VoteSigner(self._org, self._chain, signer, start.height)
        self._height_state = HeightState(context, vote_signer)
        self._equivocations.begin(start.height, start.members)
        self._restore()
        # Faster peers may have sent messages for this height while this member was still at the previous one.
        early = self._early
        self._early = {}
        for (peer, _), message in early.items():
            self._receive(peer, message)

    def _restore(self) -> None:
        """Continue the current height from what this member wrote to its vote log before a restart."""
        state = self._state
        height = state.context.height
        # The log may hold votes of earlier heights, and of later ones if the ledger was restored from a backup.
        logged = [message for message in self._restored if height_of(message) == height]
        self._restored = tuple(message for message in self._restored if height_of(message) > height)
        votes: list[Signed] = []
        for message in logged:
            if isinstance(message, PreparedBlock):
                if message.certificate.signatures:
                    state.lock = message
                else:
                    # A block without prepares was logged with this member's own prepare in round 0.
                    state.first = message
                state.keep_evidence(self._org, message)
            else:
                assert message.org == self._org, "the vote log holds this member's own messages"
                state.signer.restore(message)
                votes.append(message)
        state.round = max((vote.round for vote in votes), default=0)
        if not logged or not self._is_voter:
            return
        state.deadline_ms = self._now.mono_ms + self._timeout_ms(state.round)
        if state.claimed is not None:
            # The result of executing the block was only in memory, and deciding the block needs it.
            self._effects.append(ExecuteBlock(state.claimed.block))
        # This member's own votes count towards its quorums.
        for vote in votes:
            self._receive(self._org, vote)

    def _rejoin(self) -> None:
        """Take part again after this member was not allowed to sign, possibly in the middle of a height."""
        state = self._height_state
        if state is None or state.decided or not self._is_voter:
            return
        faults_max = self._members.faults_max
        later_round = state.round_changes.supported_above(state.round, faults_max + 1)
        if later_round is not None:
            # f + 1 members changed the round while this one was not allowed to sign.
            self._change_round(later_round)
        elif len(state.active) > faults_max:
            # At least one of the active members is honest, so there is a reason for a block.
            self._start_timer()
        self._advance()
        self._try_propose()

    def _resend(self, peer: OrgId) -> None:
        """Send this round's messages to a peer that has just connected, and may have missed them."""
        state = self._height_state
        if state is None or state.decided or peer not in self._members.keys:
            return
        round_change = state.signer.signed(VoteKind.ROUND_CHANGE)
        proposer = self._members.proposer(state.context.height, state.round)
        if round_change is not None and state.claimed is not None and proposer == peer:
            # The proposer needs the body of the block that the round change names.
            self._effects.append(SendTo(peer, state.claimed))
        for kind in (VoteKind.ROUND_CHANGE, VoteKind.PREPARE, VoteKind.COMMIT):
            message = state.signer.signed(kind)
            if message is not None:
                self._effects.append(SendTo(peer, message))
