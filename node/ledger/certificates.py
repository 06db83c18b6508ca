"""Verifies certificates: the members' signed votes that make a block final."""

from dataclasses import replace
from itertools import pairwise

from node.base.ports import Verifier
from node.base.types import (
    ALL_PREPARED,
    Certificate,
    Digest,
    MemberSet,
    OrgId,
    PublicKey,
    VoteKind,
    final_votes,
    vote_signing_bytes,
)


def verify_final(chain: Digest, members: MemberSet, certificate: Certificate, verify: Verifier) -> str | None:
    """Why the certificate does not make its block final; None if it does. `members` are those at its height.

    A block is final with commit votes by a quorum in one round, or prepare votes by all members in round 0.
    """
    kind, round_ = final_votes(certificate)
    signed, needed = len(certificate.signatures), signers_needed(members, certificate)
    if signed < needed:
        return f"the certificate has {signed} of the {needed} signatures needed to make a block final"
    return verify_certificate(chain, members, replace(certificate, round=round_), kind, verify)


def has_signed(chain: Digest, org: OrgId, key: PublicKey, certificate: Certificate, verify: Verifier) -> bool:
    """Whether a block's certificate has a valid signature by one member, whatever the others are."""
    kind, round_ = final_votes(certificate)
    message = vote_signing_bytes(chain, kind, certificate.height, round_, certificate.block)
    own = next((signed for signed in certificate.signatures if signed.org == org), None)
    return own is not None and verify(key, message, own.signature)


def signers_needed(members: MemberSet, certificate: Certificate) -> int:
    """The number of signatures that the certificate needs."""
    return len(members.members) if certificate.round == ALL_PREPARED else members.quorum


def verify_certificate(
    chain: Digest, members: MemberSet, certificate: Certificate, kind: VoteKind, verify: Verifier
) -> str | None:
    """Why the certificate is not valid votes of this kind by a quorum; None if it is.

    All signatures must be over the same message, so they are for one round and one block. They must be sorted, so that
    no organisation counts twice and equal certificates have equal bytes.
    """
    names = [signed.org for signed in certificate.signatures]
    if certificate.round < 0 or certificate.height < 1:
        return f"the certificate is for round {certificate.round} of height {certificate.height}"
    if any(first >= second for first, second in pairwise(names)):
        return "the certificate's signatures are not in ascending order of organisation, or contain duplicates"
    non_members = [org for org in names if org not in members.keys]
    if non_members:
        return f"{non_members[0]} signed the certificate but is not in the member set at height {certificate.height}"
    if len(names) < members.quorum:
        return f"the certificate has {len(names)} of the {members.quorum} signatures needed for a quorum"
    message = vote_signing_bytes(chain, kind, certificate.height, certificate.round, certificate.block)
    for signed in certificate.signatures:
        if not verify(members.keys[signed.org], message, signed.signature):
            return f"the certificate has an invalid signature for {signed.org}"
    return None
