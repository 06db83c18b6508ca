"""Fields and helpers that all parts of the consensus use.

`Consensus` is split into a chain of base classes, one file each: `ConsensusBase`, `Rounds` (timers and round changes),
`Blocks` (proposing, preparing, committing), `Messages` (checks of received messages), `Consensus`. Each calls only
those before it, except `_receive`: a member's own messages pass the same checks as those of others.
"""

from abc import ABC, abstractmethod

from node.base.ports import Keyring, Verifier
from node.base.types import Block, Digest, Height, Instant, MemberSet, OrgId, Parameters, PeerFault
from node.core.consensus.dates import needs_confirmation
from node.core.consensus.effects import Broadcast, Effect, Equivocated
from node.core.consensus.equivocation import EquivocationDetector, Proof
from node.core.consensus.height_state import HeightState, Uncommitted
from node.core.consensus.inputs import ConsensusMessage
from node.core.consensus.vote_signer import Signed


class ConsensusBase(ABC):
    """The consensus state of one member."""

    def __init__(
        self,
        *,
        org: OrgId,
        chain: Digest,
        keyring: Keyring,
        verify: Verifier,
        parameters: Parameters,
        sign_from: Height | None,
        confirmed_ms: int = 0,
    ) -> None:
        """`keyring` holds the private keys; each height uses the key listed in its member set.

        `sign_from` is the first height at which this member may sign, or None if it may not sign yet (see `SignFrom`).
        `confirmed_ms` is the time of the last `DateConfirmed`.
        """
        self._org = org
        self._chain = chain
        self._keyring = keyring
        self._verify = verify
        self._parameters = parameters
        self._sign_from = sign_from
        self._confirmed_ms = confirmed_ms
        self._equivocations = EquivocationDetector(org, chain, verify)
        self._height_state: HeightState | None = None
        self._uncommitted: Uncommitted | None = None
        self._restored: tuple[ConsensusMessage, ...] = ()
        self._early: dict[tuple[OrgId, str], ConsensusMessage] = {}
        self._effects: list[Effect] = []
        self._now = Instant(0, 0)

    @property
    def height(self) -> Height:
        """The height that is being agreed on; 0 before the first `StartHeight`."""
        return Height(0) if self._height_state is None else self._height_state.context.height

    @property
    def _state(self) -> HeightState:
        assert self._height_state is not None, "StartHeight comes first"
        return self._height_state

    @property
    def _members(self) -> MemberSet:
        return self._state.context.members

    @property
    def _is_voter(self) -> bool:
        """Whether this member may sign at this height and holds the key that the member set names for it."""
        if self._sign_from is None or self.height < self._sign_from:
            return False
        return self._state.signer.can_sign

    def _is_date_unconfirmed(self, block: Block) -> bool:
        """Whether this member must not vote for the block yet. It still changes rounds, so that another can follow."""
        parent_ms = self._state.context.parent_time_ms
        return needs_confirmation(block.header.time_ms, parent_ms=parent_ms, confirmed_ms=self._confirmed_ms)

    @abstractmethod
    def _receive(self, peer: OrgId, message: ConsensusMessage) -> None:
        """Process a message of any member, including this one."""

    def _send_own(self, message: Signed) -> None:
        """Broadcast a message that is already in the vote log, then process it like any other."""
        self._effects.append(Broadcast(message))
        self._receive(self._org, message)

    def _fault(self, peer: OrgId, reason: str) -> None:
        if peer == self._org:
            # After a long stop, this member's restored proposal can be too old for the check of its time.
            return
        self._effects.append(PeerFault(peer, reason))

    def _prove(self, *proofs: Proof | None) -> None:
        self._effects.extend(Equivocated(*proof) for proof in proofs if proof is not None)
