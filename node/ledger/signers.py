"""Determines which organisations may sign transactions, with which keys, and for which contracts."""

from dataclasses import dataclass

from node.base.ports import Verifier
from node.base.types import MemberSet, OrgId, PublicKey, Transaction, transaction_signing_bytes
from node.ledger.contracts import membership
from node.ledger.contracts.contract import view
from node.ledger.contracts.membership import State
from node.ledger.state import Readable
from node.ledger.system import head, quorums


@dataclass(frozen=True, slots=True)
class SigningRight:
    """An organisation's right to sign transactions."""

    key: PublicKey
    limited: tuple[str, str] | None
    """None if it may call all contracts. Otherwise it may only call `membership`; other calls get this refusal."""


def is_other_key(reader: Readable, transaction: Transaction, verify: Verifier) -> bool:
    """Whether an invalid signature is by the sender's previous or next key, because its key is changing."""
    entries, org = view(reader, membership.NAME), transaction.body.org
    card, replaced = membership.card_of(entries, org), membership.replaced_key(entries, org)
    keys = {card.body.node_key} if card is not None else set()
    if replaced is not None:
        keys.add(replaced)
    message = transaction_signing_bytes(transaction.body)
    return any(verify(key, message, transaction.signature) for key in sorted(keys))


def signing_right(reader: Readable, members: MemberSet, org: OrgId, time_ms: int) -> SigningRight | None:
    """An organisation's right to sign in a block; None if it has none. `reader` is the state before that block.

    - Members sign with the node key in `members`.
    - Candidates sign with the node key on their card, unless it was revoked, and may only call `membership`.
    - If the TLS certificate has expired at `time_ms`, block time, a member may only call `membership`, to renew it.
      (Hyperledger Fabric once locked such members out: fabric#4875.)
    """
    entries = view(reader, membership.NAME)
    status = membership.status_of(entries, org)
    if status is None:
        return None
    if (key := members.keys.get(org)) is not None:
        expired = status.tls_until_ms < time_ms
        reason = f"{org}'s TLS certificate has expired; to renew it, run: lepton keys rotate tls"
        return SigningRight(key, ("term-over", reason) if expired else None)
    if status.state is not State.CANDIDATE:
        return None
    card = membership.card_of(entries, org)
    assert card is not None, "a candidate has a card"
    if membership.is_revoked(entries, org, card.body.node_key):
        return None
    reason = f"{org} is still a candidate and can only submit membership transactions."
    return SigningRight(card.body.node_key, ("candidate", reason))


def key_in_force(reader: Readable, org: OrgId) -> PublicKey | None:
    """The key with which the organisation can sign for the next block; None if it may not sign."""
    right = signing_right(reader, quorums(reader).next, org, head(reader).time_ms)
    return None if right is None else right.key
