"""The signed messages of consensus: votes, round changes and certificates (QBFT, arXiv 2002.03613).

Every signature covers a fixed layout: tag, chain, kind, height, round, digest. A round change also covers its prepared
round and digest, or states that there are none. The signature of a proposal is that of its proposer's prepare.
"""

import enum
import struct
from dataclasses import dataclass
from functools import lru_cache

from node.base.codec import encode
from node.base.crypto import digest
from node.base.names import Digest, Height, OrgId, Signature

ALL_PREPARED = -1
"""The `round` of a fast-path certificate: all members prepared the block in round 0, so it needed no commits."""

_LAYOUT = struct.Struct(">13s32sBqq32s")
_TAG = b"lepton/vote\x00\x01"


class VoteKind(enum.IntEnum):
    """The kinds of signed statements at one height. A signature for one kind is not valid for another.

    The numbers are part of what is signed, so they never change. 1 is not used, as earlier versions signed proposals
    with it.
    """

    PREPARE = 2
    COMMIT = 3
    ROUND_CHANGE = 4


def vote_signing_bytes(chain: Digest, kind: VoteKind, height: int, round_: int, block: Digest) -> bytes:
    """The bytes that are signed for a prepare, a commit or a proposal (which is signed as a prepare)."""
    return _LAYOUT.pack(_TAG, chain, kind.value, height, round_, block)


def round_change_signing_bytes(
    chain: Digest, height: int, round_: int, prepared_round: int | None, prepared: Digest | None
) -> bytes:
    """The bytes that are signed for a round change: the new round, and what the member has prepared, if anything."""
    head = vote_signing_bytes(chain, VoteKind.ROUND_CHANGE, height, round_, Digest(bytes(32)))
    if prepared is None:
        return head + b"\x00"
    if prepared_round is None:
        return head + b"\x02" + prepared
    # A signed integer: a member may report an invalid statement with a negative round, which must not raise here.
    return head + b"\x01" + prepared_round.to_bytes(8, "big", signed=True) + prepared


@dataclass(frozen=True, slots=True)
class Vote:
    """A signed prepare or commit."""

    kind: VoteKind
    height: Height
    round: int
    block: Digest
    org: OrgId
    signature: Signature


@dataclass(frozen=True, slots=True)
class SignedBy:
    """One signature of a certificate."""

    org: OrgId
    signature: Signature


@dataclass(frozen=True, slots=True)
class Certificate:
    """A quorum of votes of one kind for one block in one round, sorted by organisation.

    Commits make a block final, and so do the prepares of all members in round 0. Other prepares justify proposing the
    block again. The kind of votes is not stored: the reader knows which it needs, and checks the signatures for it.
    """

    height: Height
    round: int
    """`ALL_PREPARED` for the prepares of all members."""
    block: Digest
    signatures: tuple[SignedBy, ...]


def final_votes(certificate: Certificate) -> tuple[VoteKind, int]:
    """Kind and round of the votes in a certificate that makes a block final."""
    if certificate.round == ALL_PREPARED:
        return VoteKind.PREPARE, 0
    return VoteKind.COMMIT, certificate.round


@lru_cache(maxsize=4)
def certificate_digest(certificate: Certificate | None) -> Digest:
    """The digest for the next block's header; zero for None. Cached, as each block needs it several times."""
    if certificate is None:
        return Digest(bytes(32))
    return Digest(digest("lepton/certificate", encode(certificate)))


@dataclass(frozen=True, slots=True)
class RoundChange:
    """A signed request to move to `round`, with what the member has prepared at this height.

    `prepared_round` and `prepared` are the highest round in which it saw a quorum of prepares, and their block. If it
    saw none, `prepared` is the block that it prepared itself in round 0, since the prepares of all members may have
    made that block final.
    """

    height: Height
    round: int
    prepared_round: int | None
    prepared: Digest | None
    org: OrgId
    signature: Signature
