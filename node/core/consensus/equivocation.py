"""Detects equivocation: members that sign two different votes of one kind for the same height and round.

Votes are kept for the current and the previous height, limited to the highest rounds per member and kind. Signatures
are verified only when two votes differ. A vote with a bad signature is then dropped.
"""

from dataclasses import replace

from node.base.ports import Verifier
from node.base.types import (
    Certificate,
    Digest,
    Height,
    MemberSet,
    OrgId,
    Statement,
    VoteKind,
    final_votes,
    statement_signing_bytes,
)

ROUNDS_KEPT_MAX = 8
"""Rounds kept per member, vote kind and height."""
HEIGHTS_KEPT = 2

Proof = tuple[Statement, Statement]


class _HeightVotes:
    """The votes of one height."""

    def __init__(self, members: MemberSet) -> None:
        self.members = members
        self.statements: dict[tuple[OrgId, VoteKind], dict[int, Statement]] = {}
        self.proven: set[OrgId] = set()


class EquivocationDetector:
    """Compares every vote with earlier ones. Returns at most one proof per member and height."""

    def __init__(self, org: OrgId, chain: Digest, verify: Verifier) -> None:
        self._org = org
        self._chain = chain
        self._verify = verify
        self._heights: dict[Height, _HeightVotes] = {}

    def __len__(self) -> int:
        return sum(
            len(rounds) for height_votes in self._heights.values() for rounds in height_votes.statements.values()
        )

    def begin(self, height: Height, members: MemberSet) -> None:
        """Start a height. Votes of the previous one are kept, older ones dropped."""
        self._heights[height] = _HeightVotes(members)
        for old in [known for known in self._heights if known <= height - HEIGHTS_KEPT]:
            del self._heights[old]

    def record_vote(self, statement: Statement) -> Proof | None:
        """Keep a vote. If the member signed a different one before, return both as proof."""
        height_votes = self._heights.get(statement.height)
        if height_votes is None or statement.org == self._org or statement.org not in height_votes.members.keys:
            return None
        if not _is_well_formed(statement):
            return None
        rounds = height_votes.statements.setdefault((statement.org, statement.kind), {})
        known = rounds.get(statement.round)
        if known is None:
            rounds[statement.round] = statement
            if len(rounds) > ROUNDS_KEPT_MAX:
                del rounds[min(rounds)]
            return None
        return self._compare(height_votes, known, statement)

    def check_forwarded(self, statement: Statement) -> Proof | None:
        """Compare a forwarded vote with the known one. It isn't kept, or forwarders could displace a member's votes."""
        height_votes = self._heights.get(statement.height)
        known = None if height_votes is None else height_votes.statements.get((statement.org, statement.kind), {})
        if height_votes is None or known is None or statement.round not in known or not _is_well_formed(statement):
            return None
        return self._compare(height_votes, known[statement.round], statement)

    def check_certificate_votes(self, kind: VoteKind, certificate: Certificate) -> list[Proof]:
        """Compare the votes of a certificate. Its signatures must be verified."""
        votes = (
            Statement(
                kind, signed.org, certificate.height, certificate.round, certificate.block, None, None, signed.signature
            )
            for signed in certificate.signatures
        )
        return [proof for vote in votes if (proof := self.record_vote(vote)) is not None]

    def check_final_votes(self, certificate: Certificate) -> list[Proof]:
        """Compare the votes of a final block's certificate: a quorum's commits, or all members' prepares."""
        kind, round_ = final_votes(certificate)
        return self.check_certificate_votes(kind, replace(certificate, round=round_))

    def _compare(self, height_votes: _HeightVotes, known: Statement, other: Statement) -> Proof | None:
        known_bytes, other_bytes = (statement_signing_bytes(self._chain, vote) for vote in (known, other))
        if known_bytes == other_bytes or known.org in height_votes.proven:
            return None
        key = height_votes.members.keys[known.org]
        if not self._verify(key, other_bytes, other.signature):
            return None
        if not self._verify(key, known_bytes, known.signature):
            height_votes.statements[known.org, known.kind][known.round] = other
            return None
        height_votes.proven.add(known.org)
        return known, other


def _is_well_formed(statement: Statement) -> bool:
    """Whether the prepared round is in range. Other statements cannot be valid evidence."""
    claimed = statement.prepared_round
    return claimed is None or 0 <= claimed < statement.round
