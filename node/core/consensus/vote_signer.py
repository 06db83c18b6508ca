"""Signs this member's votes at one height, at most one of each kind in each round.

Rounds only increase: after `move_to(r)` nothing is signed for a round below r. The caller must write every signed
message to disk before sending it.
"""

from node.base.ports import Signer
from node.base.types import (
    Block,
    Certificate,
    Digest,
    Height,
    OrgId,
    Proposal,
    RoundChange,
    Signature,
    Vote,
    VoteKind,
    header_digest,
    round_change_signing_bytes,
    vote_signing_bytes,
)

Signed = Proposal | Vote | RoundChange


def kind_of(message: Signed) -> VoteKind:
    """The kind of statement that a message is."""
    match message:
        case Proposal():
            return VoteKind.PREPARE
        case Vote():
            return message.kind
        case RoundChange():
            return VoteKind.ROUND_CHANGE


class VoteSigner:
    """Signs for one height."""

    def __init__(self, org: OrgId, chain: Digest, signer: Signer | None, height: Height) -> None:
        """`signer` is None if this member does not vote at this height."""
        self._org = org
        self._chain = chain
        self._signer = signer
        self._height = height
        self._round = 0
        self._signed: dict[VoteKind, Signed] = {}
        self.first: Digest | None = None
        """The block that this member prepared in round 0."""

    @property
    def can_sign(self) -> bool:
        """Whether this member holds the key that counts at this height."""
        return self._signer is not None

    def signed(self, kind: VoteKind) -> Signed | None:
        """What was signed of this kind in the current round; a proposal is its proposer's prepare."""
        return self._signed.get(kind)

    def move_to(self, round_: int) -> None:
        """Enter a later round."""
        assert round_ > self._round, "rounds only go up"
        self._round = round_
        self._signed.clear()

    def restore(self, message: Signed) -> None:
        """Note a message that this member signed before a restart. Call it in the order of the vote log."""
        if message.round > self._round:
            self.move_to(message.round)
        if message.round == self._round:
            self._signed.setdefault(kind_of(message), message)
            self._note_first(message)

    def proposal(
        self,
        block: Block,
        ids: tuple[Digest, ...],
        round_changes: tuple[RoundChange, ...],
        prepared: Certificate | None,
    ) -> Proposal:
        """Sign a proposal of the block in the current round, which prepares it."""
        signature = self._sign(self._vote_bytes(VoteKind.PREPARE, block.digest))
        proposal = Proposal(
            self._round, block.header, ids, block.last_certificate, round_changes, prepared, self._org, signature
        )
        return self._keep(VoteKind.PREPARE, proposal)

    def vote(self, kind: VoteKind, block: Digest) -> Vote:
        """Sign a prepare or commit in the current round."""
        signature = self._sign(self._vote_bytes(kind, block))
        return self._keep(kind, Vote(kind, self._height, self._round, block, self._org, signature))

    def round_change(self, prepared: Certificate | None) -> RoundChange:
        """Sign a round change to the current round. It names the prepared block, else the one prepared in round 0."""
        prepared_round = None if prepared is None else prepared.round
        prepared_block = self.first if prepared is None else prepared.block
        signature = self._sign(
            round_change_signing_bytes(self._chain, self._height, self._round, prepared_round, prepared_block)
        )
        message = RoundChange(self._height, self._round, prepared_round, prepared_block, self._org, signature)
        return self._keep(VoteKind.ROUND_CHANGE, message)

    def _vote_bytes(self, kind: VoteKind, block: Digest) -> bytes:
        return vote_signing_bytes(self._chain, kind, self._height, self._round, block)

    def _sign(self, message: bytes) -> Signature:
        assert self._signer is not None, "only voters sign"
        return Signature(self._signer.sign(message))

    def _keep[S: (Proposal, Vote, RoundChange)](self, kind: VoteKind, message: S) -> S:
        # A second vote would be a bug of this program: stop before it is sent (tendermint#5668).
        assert kind not in self._signed, f"{kind.name} of height {self._height} round {self._round} is signed already"
        self._signed[kind] = message
        self._note_first(message)
        return message

    def _note_first(self, message: Signed) -> None:
        match message:
            case Proposal(round=0):
                self.first = header_digest(message.header)
            case Vote(kind=VoteKind.PREPARE, round=0):
                self.first = message.block
            case _:
                pass
