"""The data of one height: the current round, the votes, and the blocks that may be decided."""

from dataclasses import dataclass, field

from node.base.types import Block, Digest, Height, OrgId, PreparedBlock, Proposal, VoteKind
from node.core.consensus.justification import Evidence, HeightContext
from node.core.consensus.vote_signer import VoteSigner
from node.core.consensus.votes import RoundChangeBook, VoteBook

BLOCKS_KEPT_MAX = 4
"""Executed blocks in memory at one height."""


@dataclass(slots=True)
class Uncommitted:
    """The last height, if it was decided on the fast path. Members that lack a prepare still need our commit."""

    height: Height
    block: Digest
    signer: VoteSigner
    answered: set[OrgId] = field(default_factory=set)


class HeightState:
    """The consensus state of one height. Its size is bounded, whatever the peers send."""

    def __init__(self, context: HeightContext, signer: VoteSigner) -> None:
        self.context = context
        self.signer = signer
        self.round = 0
        self.deadline_ms: int | None = None
        self.has_work = False
        self.decided = False
        self.active: set[OrgId] = set()
        self.rounds: dict[OrgId, int] = {}
        """The highest round in which each member has sent a message."""
        self.joined = True
        """Whether a quorum, this member included, has reached this round. Round 0 does not wait for that."""
        self.waits = 0
        """How often this round's time-out passed before `joined`."""
        self.contradicted: set[OrgId] = set()
        """Members that prepared another block in this round and were sent this member's proposal as evidence."""
        self.proposal: Proposal | None = None
        """The accepted proposal of this round."""
        self.proposed: Digest | None = None
        """The digest of the proposed block."""
        self.lock: PreparedBlock | None = None
        self.first: PreparedBlock | None = None
        """The block that this member prepared in round 0. It may have become final on the fast path."""
        self.commit_at_ms: int | None = None
        """When this member stops waiting for the fast path and commits."""
        self.building_round: int | None = None
        self.prepares = VoteBook()
        self.seconded: set[OrgId] = set()
        """Members whose prepare arrived after a quorum was reached. It has no effect, so it is not verified."""
        self.commits = VoteBook()
        self.round_changes = RoundChangeBook()
        self._shown: dict[OrgId, PreparedBlock] = {}
        """One prepared block for each member, that of the highest round, so that no member can displace another's.
        Blocks without a certificate rank below all others."""
        self.executed: dict[Digest, Block] = {}

    def end(self) -> None:
        """The height is final."""
        self.decided = True
        self.deadline_ms = self.commit_at_ms = None

    def votes(self, kind: VoteKind) -> VoteBook:
        """The prepares, or the commits."""
        return self.prepares if kind is VoteKind.PREPARE else self.commits

    def is_locked_by(self, round_: int, block: Digest) -> bool:
        """Whether a quorum's prepares in this round, the current one, have locked this member on the block."""
        lock = self.lock
        return lock is not None and self.round == round_ == lock.certificate.round and lock.certificate.block == block

    @property
    def claimed(self) -> PreparedBlock | None:
        """The block that this member's round changes name; the next proposer may have to propose it again."""
        return self.lock or self.first

    def note_round(self, org: OrgId, round_: int) -> None:
        """Note that a member has reached this round."""
        self.rounds[org] = max(round_, self.rounds.get(org, 0))

    def is_quorum_here(self, own: OrgId) -> bool:
        """Whether a quorum, this member included, has reached the current round."""
        here = {org for org, round_ in self.rounds.items() if round_ >= self.round} | {own}
        return len(here) >= self.context.members.quorum

    def keep_executed(self, block: Block) -> None:
        """Keep an executed block. If there are too many, drop one that is neither proposed nor locked."""
        self.executed[block.digest] = block
        needed = {block.digest}
        if self.proposed is not None:
            needed.add(self.proposed)
        if self.claimed is not None:
            needed.add(self.claimed.block.digest)
        for digest in [d for d in self.executed if d not in needed][: max(0, len(self.executed) - BLOCKS_KEPT_MAX)]:
            del self.executed[digest]

    @property
    def evidence(self) -> Evidence:
        """Prepared blocks by the round and digest that round changes claim."""
        return {shown.claim: shown for shown in self._shown.values()}

    def keep_evidence(self, org: OrgId, prepared: PreparedBlock) -> None:
        """Keep a block that a member claims to have prepared. The caller must have verified any certificate."""
        known = self._shown.get(org)
        if known is None or not known.certificate.signatures or known.certificate.round < prepared.certificate.round:
            self._shown[org] = prepared
