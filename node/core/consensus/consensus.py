"""The consensus state machine: starts heights and dispatches inputs.

The protocol is QBFT (Moniz, arXiv 2002.03613). Each height runs in rounds until a block is final:

1. Propose: the round's proposer broadcasts a block. The proposal also counts as its prepare.
2. Prepare: each member executes the block and, if it is valid, broadcasts a prepare.
3. Commit: on a quorum of prepares, a member locks on the block and broadcasts a commit.
4. Decide: a quorum of commits in one round makes the block final.
5. Round change: on a time-out, or when f + 1 members are in later rounds, a member broadcasts a round change. The next
   proposer needs a quorum of them, and must re-propose the highest prepared block that they report.

Every vote is written to the vote log before it is sent. Differences from the paper:

- A round change names the prepared block but does not carry it. A separate `PreparedBlock` goes to the next proposer,
  the only member that needs it.
- A valid proposal of a later round moves a member into that round.
- The timer of round 0 starts only when there is a reason for a block, so an idle network sends nothing.
- Prepares of all members in round 0 make a block final without commits (the fast path of SBFT, Golan Gueta et al.,
  arXiv 1804.01626).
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
from node.core.consensus.vote_signer import VoteSigner


class Consensus(Messages):
    """Agrees on one block per height. `step` is deterministic, and memory use is bounded per member."""

    @property
    def round(self) -> int:
        """The current round of the current height."""
        return 0 if self._height_state is None else self._height_state.round

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        return (
            None
            if self._height_state is None
            else earliest(self._height_state.deadline_ms, self._height_state.commit_at_ms)
        )

    @property
    def status(self) -> HeightStatus | None:
        """The state of the current height, for operators; None before the first `StartHeight`."""
        return None if self._height_state is None else height_status(self._height_state)

    @property
    def kept(self) -> int:
        """How many messages are in memory: at most a small multiple of the number of members."""
        kept, state = len(self._early) + len(self._equivocations), self._height_state
        if state is not None:
            kept += len(state.prepares) + len(state.commits) + len(state.round_changes) + len(state.evidence)
        return kept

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
                if self._height_state is not None:  # None: started halted, and no height has begun
                    self._height_state.end()
            case StatementForwarded(_, statement):
                self._prove(self._equivocations.check_forwarded(statement))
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
        signer = None if key is None else self._keyring.signer(key)
        self._height_state = HeightState(context, VoteSigner(self._org, self._chain, signer, start.height))
        self._equivocations.begin(start.height, start.members)
        self._restore()
        early, self._early = self._early, {}
        for (peer, _), message in early.items():
            self._receive(peer, message)

    def _restore(self) -> None:
        state = self._state
        # The log may hold votes of earlier heights, and of later ones if the ledger was restored from a backup.
        mine = [message for message in self._restored if height_of(message) == state.context.height]
        self._restored = tuple(message for message in self._restored if height_of(message) > state.context.height)
        for message in mine:
            if isinstance(message, PreparedBlock):
                if message.certificate.signatures:
                    state.lock = message
                else:
                    state.first = message
                state.keep_evidence(self._org, message)
            else:
                assert message.org == self._org, "the vote log holds this member's own messages"
                state.signer.restore(message)
        state.round = max((m.round for m in mine if not isinstance(m, PreparedBlock)), default=0)
        if not mine or not self._is_voter:
            return
        state.deadline_ms = self._now.mono_ms + self._timeout_ms(state.round)
        if state.claimed is not None:
            self._effects.append(ExecuteBlock(state.claimed.block))
        for message in mine:
            if not isinstance(message, PreparedBlock):
                self._receive(self._org, message)

    def _rejoin(self) -> None:
        """Take part again after this member was not allowed to sign, possibly in the middle of a height."""
        if self._height_state is None or self._height_state.decided or not self._is_voter:
            return
        target = self._height_state.round_changes.supported_above(
            self._height_state.round, self._members.faults_max + 1
        )
        if target is not None:
            # f + 1 members changed the round while this one was not allowed to sign.
            self._change_round(target)
        elif len(self._height_state.active) > self._members.faults_max:
            self._start_timer()
        self._advance()
        self._try_propose()

    def _resend(self, peer: OrgId) -> None:
        if self._height_state is None or self._height_state.decided or peer not in self._members.keys:
            return
        state = self._height_state
        change = state.signer.signed(VoteKind.ROUND_CHANGE)
        proposer = self._members.proposer(state.context.height, state.round)
        if change is not None and state.claimed is not None and proposer == peer:
            self._effects.append(SendTo(peer, state.claimed))
        for kind in (VoteKind.ROUND_CHANGE, VoteKind.PREPARE, VoteKind.COMMIT):
            message = state.signer.signed(kind)
            if message is not None:
                self._effects.append(SendTo(peer, message))
