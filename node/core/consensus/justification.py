"""Checks whether a proposal is justified, and chooses the block to propose after round changes (QBFT, section 4.3).

The ledger checks the content of the block.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from node.base.ports import Verifier
from node.base.types import (
    Certificate,
    Digest,
    Height,
    MemberSet,
    PreparedBlock,
    Proposal,
    RoundChange,
    VoteKind,
    certificate_digest,
    header_digest,
    round_change_signing_bytes,
    transactions_root,
    vote_signing_bytes,
)
from node.ledger.certificates import verify_certificate


@dataclass(frozen=True, slots=True)
class HeightContext:
    """The context needed to validate the messages of one height."""

    chain: Digest
    height: Height
    members: MemberSet
    parent: Digest
    parent_time_ms: int
    verify: Verifier


@dataclass(frozen=True, slots=True)
class Choice:
    """The block that must be proposed, or None if the proposer may build a new one; with the justification."""

    round_changes: tuple[RoundChange, ...]
    prepared: PreparedBlock | None


Evidence = Mapping[tuple[int | None, Digest], PreparedBlock]
"""Prepared blocks by the (round, digest) that round changes claim. If a round is claimed, the certificate is valid."""


def fast_path_candidate(round_changes: Sequence[RoundChange], members: MemberSet) -> Digest | None:
    """The block that may have become final on the fast path, according to a quorum's round changes.

    If all members prepared a block in round 0, every correct member's round change names it, so at most f do not (SBFT,
    arXiv 1804.01626). This applies only if no round change claims a prepare certificate.
    """
    claims = Counter(m.prepared for m in round_changes if m.prepared_round is None and m.prepared is not None)
    for block, count in claims.items():
        # At most one block can reach this count, because 2 (q - f) > q.
        if count >= len(round_changes) - members.faults_max:
            return block
    return None


def is_fresh(proposal: Proposal, members: MemberSet) -> bool:
    """Whether the proposer built the block in this round, rather than proposing an earlier one again."""
    return proposal.prepared is None and fast_path_candidate(proposal.round_changes, members) is None


def check_round_change(context: HeightContext, message: RoundChange) -> str | None:
    """Why the round change is invalid; None if it is valid."""
    key = context.members.keys.get(message.org)
    if key is None:
        return f"comes from {message.org}, which is not a member"
    if message.height != context.height:
        return f"is for height {message.height}"
    if message.prepared_round is not None and message.prepared is None:
        return "claims a prepared round without a block"
    if message.prepared_round is not None and not 0 <= message.prepared_round < message.round:
        return f"claims to have prepared in round {message.prepared_round}, not before round {message.round}"
    signed = round_change_signing_bytes(
        context.chain, message.height, message.round, message.prepared_round, message.prepared
    )
    if not context.verify(key, signed, message.signature):
        return f"has an invalid signature for {message.org}"
    return None


def check_proposal(context: HeightContext, proposal: Proposal) -> str | None:
    """Why the proposal is invalid; None if it is valid. The caller checks its time against the local clock."""
    header = proposal.header
    key = context.members.keys.get(proposal.org)
    if key is None or proposal.org != context.members.proposer(context.height, proposal.round):
        return f"is invalid: {proposal.org} is not the proposer of round {proposal.round}"
    if (header.chain, header.height, header.parent) != (context.chain, context.height, context.parent):
        return "does not follow this chain's head"
    if header.last_certificate != certificate_digest(proposal.last_certificate):
        return "carries a certificate that does not match its header"
    signed = vote_signing_bytes(context.chain, VoteKind.PREPARE, context.height, proposal.round, header_digest(header))
    if not context.verify(key, signed, proposal.signature):
        return f"has an invalid signature for {proposal.org}"
    if proposal.round == 0 and (proposal.round_changes or proposal.prepared is not None):
        return "carries a justification, which round 0 must not have"
    reason = None if proposal.round == 0 else _check_justification(context, proposal)
    if reason is None and is_fresh(proposal, context.members):
        # The author is the round's proposer on a fresh proposal only: a re-proposal keeps its header (besu#7875).
        if header.author != proposal.org:
            return f"is a new block, but names {header.author} as its author"
        if header.time_ms <= context.parent_time_ms:
            return "is not later than its parent"
    return reason


def _check_justification(context: HeightContext, proposal: Proposal) -> str | None:
    orgs = {message.org for message in proposal.round_changes}
    if len(orgs) != len(proposal.round_changes):
        return "counts a member's round change twice"
    if len(orgs) < context.members.quorum:
        return "is justified by less than a quorum of round changes"
    for message in proposal.round_changes:
        if message.round != proposal.round:
            return "is justified by round changes for another round"
        reason = check_round_change(context, message)
        if reason is not None:
            return f"is justified by a round change that {reason}"
    claims = {(m.prepared_round, m.prepared) for m in proposal.round_changes if m.prepared_round is not None}
    if not claims:
        if proposal.prepared is not None:
            return "carries a prepare certificate that no round change claims"
        first = fast_path_candidate(proposal.round_changes, context.members)
        is_first = first is None or first == header_digest(proposal.header)
        return None if is_first else "is not the block that all members may have prepared in round 0"
    if proposal.prepared is None:
        return "omits the prepare certificate that its round changes claim"
    certificate = proposal.prepared
    # QBFT 4.3, HighestPrepared: the highest claim must be certified, and no other block may be proposed.
    highest = max(round_ for round_, _ in claims if round_ is not None)
    if certificate.round != highest or (highest, certificate.block) not in claims:
        return "does not certify the highest prepared round"
    if certificate.block != header_digest(proposal.header):
        return "is not the prepared block"
    return _check_prepares(context, certificate)


def _check_prepares(context: HeightContext, certificate: Certificate) -> str | None:
    if certificate.height != context.height:
        return f"carries prepares of height {certificate.height}"
    return verify_certificate(context.chain, context.members, certificate, VoteKind.PREPARE, context.verify)


def check_prepared_block(context: HeightContext, message: PreparedBlock) -> str | None:
    """Why the prepared block or its certificate is invalid; None if both are valid."""
    header = message.block.header
    if message.certificate.block != message.block.digest:
        return "certifies another block"
    if (header.chain, header.height, header.parent) != (context.chain, context.height, context.parent):
        return "does not follow this chain's head"
    if message.certificate.signatures:
        reason = _check_prepares(context, message.certificate)
        if reason is not None:
            return reason
    elif message.certificate.round != 0:
        # A round 0 block needs no certificate: it is used only if enough round changes name it.
        return "has no prepares, which is only valid in round 0"
    if header.last_certificate != certificate_digest(message.block.last_certificate):
        return "carries a certificate that does not match its header"
    if header.transactions_root != transactions_root(message.block.transactions):
        return "carries transactions that do not match its header"
    return None


def choose(round_changes: Iterable[RoundChange], members: MemberSet, evidence: Evidence) -> Choice | None:
    """Choose what to propose after these round changes; None if they do not justify a proposal yet.

    Round changes with unsupported claims are ignored, so that a false claim cannot block the proposer.
    """
    messages = list(round_changes)
    backed = [claim for m in messages if (claim := _claim(m)) is not None and claim in evidence]
    highest = max(backed, default=None)
    usable = tuple(message for message in messages if _is_usable(_claim(message), highest))
    if len(usable) < members.quorum:
        return None
    if highest is not None:
        return Choice(usable, evidence[highest])
    first = fast_path_candidate(usable, members)
    if first is None:
        return Choice(usable, None)
    prepared = evidence.get((None, first))
    # No other block may be proposed, so wait until a member that prepared this one sends it.
    return None if prepared is None else Choice(usable, prepared)


def _claim(message: RoundChange) -> tuple[int, Digest] | None:
    if message.prepared_round is None or message.prepared is None:
        return None
    return message.prepared_round, message.prepared


def _is_usable(claim: tuple[int, Digest] | None, highest: tuple[int, Digest] | None) -> bool:
    if claim is None:
        return True
    # A lower claim needs no evidence: the highest certificate is what counts.
    return highest is not None and (claim == highest or claim[0] < highest[0])
