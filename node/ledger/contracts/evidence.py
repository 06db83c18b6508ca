"""Evidence of equivocation: proofs that a member signed two conflicting statements, for which it may be suspended.

==============================================  ==============================================
key                                             value
==============================================  ==============================================
``fault/<organisation>/<height>/<round>/<kind>``  `Fault`: the first proof that was reported
==============================================  ==============================================

Refusals: already-reported, bad-signature, not-comparable, revoked-key, same-statement, unknown-height, unknown-signer.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from node.base.codec import decode, encode
from node.base.types import Height, MemberSet, OrgId, Statement, statement_signing_bytes
from node.ledger import system
from node.ledger.contracts import membership
from node.ledger.contracts.contract import Context, Contract, Method, Rejected, View

NAME = "evidence"


@dataclass(frozen=True, slots=True)
class Report:
    """`report`: two different statements of one kind, signed by the same member for the same height and round."""

    first: Statement
    second: Statement


@dataclass(frozen=True, slots=True)
class Fault:
    """A proven equivocation."""

    first: Statement
    second: Statement
    reporter: OrgId
    time_ms: int
    suspends: bool
    """Whether the member was suspended for it, which the network's parameters decide."""


def faults(evidence: View, org: OrgId | None = None) -> Iterator[Fault]:
    """All proven faults, or those of an organisation, sorted by organisation, height and round."""
    for _, value in evidence.scan("fault/" if org is None else f"fault/{org}/"):
        yield decode(Fault, value)


def is_reported(evidence: View, statement: Statement) -> bool:
    """Whether the ledger has a fault with this statement's member, kind, height and round."""
    return evidence.get(_key(statement)) is not None


def _key(statement: Statement) -> str:
    return f"fault/{statement.org}/{statement.height:020d}/{statement.round:020d}/{statement.kind.name.lower()}"


def _report(context: Context, call: Report) -> None:
    first, second = call.first, call.second
    slot = (first.org, first.kind, first.height, first.round)
    if slot != (second.org, second.kind, second.height, second.round) or first.round < 0:
        raise Rejected("not-comparable", "Both statements must be of one member, kind, height and round.")
    if is_reported(context, first):
        raise Rejected("already-reported", "This fault stands on the ledger already.")
    signer = _members_at(context, first.height).keys.get(first.org)
    if signer is None:
        raise Rejected("unknown-signer", "The organisation was no member at that height.")
    if membership.is_revoked(context.other(membership.NAME), first.org, signer):
        # Otherwise a thief could sign contradictions for old heights and have the member suspended again and again.
        raise Rejected("revoked-key", "This key was revoked as stolen: what it signed does not show who signed.")
    # Compare the signed bytes, because a difference in a field that the signature does not cover proves nothing.
    messages = [statement_signing_bytes(context.frame.chain, statement) for statement in (first, second)]
    if messages[0] == messages[1]:
        raise Rejected("same-statement", "Both signatures are for the same words; there is no contradiction.")
    for message, statement in zip(messages, (first, second), strict=True):
        if not context.frame.verify(signer, message, statement.signature):
            raise Rejected("bad-signature", "A signature is not that of the member's node key at that height.")
    suspends = context.frame.parameters.suspend_equivocators and membership.suspend_now(
        context.acting_on(membership.NAME), first.org
    )
    context.store(_key(first), Fault(first, second, context.org, context.time_ms, suspends))
    context.emit("fault", encode(call))


def _members_at(context: Context, height: Height) -> MemberSet:
    """The members that voted at a height up to this block's."""
    sets = context.frame.sets
    if not sets:
        # Read once for all reports in a block: there may be hundreds of sets, and a thousand false reports.
        sets.extend(context.ledger.scan(system.SET_PREFIX))
    members = system.members_among(sets, height) if 0 < height <= context.height else None
    if members is None:
        raise Rejected("unknown-height", "The chain has no such height yet.")
    return members


EVIDENCE = Contract(NAME, {"report": Method(Report, _report)})
