"""Validates and applies member cards: signed updates of an organisation's keys, certificate and addresses."""

from node.base.types import Card, CardBody, Height, OrgId, endorsement_signing_bytes
from node.ledger.cards import card_error
from node.ledger.contracts.contract import Context, Rejected, WritableView
from node.ledger.contracts.membership import store
from node.ledger.contracts.membership.changes import accept_change, coming_members
from node.ledger.contracts.membership.types import Certificates, KnownKey, MemberStatus, Present, Rekey, State

TLS_OVERLAP_MS = 3_600_000
"""How long, by block time, a replaced TLS certificate stays valid, so that all members can learn the new one."""
SEQUENCE_STEP_MAX = 1 << 20
"""How far a card's number may jump. Without this limit, the thief of an organisation key could use up all numbers with
one card, after which no vote could replace it."""
DAY_MS = 24 * 3_600_000
ROTATION_MS = 30 * DAY_MS
ROTATIONS_AT_ONCE = 12
"""Burst size of the rate limit on node key rotations, which refills by one every `ROTATION_MS`. Each rotation adds a
step to all later trust paths, which could otherwise reach `light_client.STEPS_MAX` in a day."""


def present(context: Context, call: Present) -> None:
    """Publish an organisation's new card. Any member may submit it."""
    body = call.card.body
    current = store.card_of(context, body.org)
    if current is None or not store.may_connect(context, body.org):
        raise Rejected("not-a-member", "The card's organisation is not in this network; a motion must admit it.")
    check_card(context, call.card)
    key = current.body.organisation_key
    if body.organisation_key != key:
        if store.is_revoked(context, body.org, key):
            raise Rejected("revoked-key", "The organisation key on the ledger was revoked; a motion must replace it.")
        message = endorsement_signing_bytes(body)
        if call.endorsement is None or not context.frame.verify(key, message, call.endorsement):
            raise Rejected("not-endorsed", "A new organisation key needs the old one's signature, or a motion.")
    if _changes_key_in_force(context, body):
        _count_rotation(context, body.org)
    take_card(context, call.card)


def check_card(context: Context, card: Card) -> None:
    """Raise `Rejected` for a card that is not acceptable now, not even by a vote."""
    body = card.body
    if fault := card_error(card, context.time_ms, context.frame.verify):
        raise Rejected(*fault)
    current = store.card_of(context, body.org)
    last = 0 if current is None else current.body.sequence
    if body.sequence <= last:
        raise Rejected("old-card", f"The ledger has card {last} of it; number the new one higher.")
    if body.sequence > last + SEQUENCE_STEP_MAX:
        raise Rejected("bad-card", f"The ledger has card {last} of it; number the new one {last + 1}.")
    if any(store.is_revoked(context, body.org, key) for key in store.keys_of(body)):
        raise Rejected("revoked-key", "A key of this card was revoked; make a new one.")
    status = store.status_of(context, body.org)
    if current is not None and status is not None and body.node_key != current.body.node_key:
        _check_rekey(context, body.org)


def take_card(context: Context, card: Card) -> None:
    """Make a checked card the organisation's newest. A new node key is queued, and comes into force later."""
    body = card.body
    keep_card(context, card, context.time_ms)
    status = store.status_of(context, body.org)
    if status is not None:
        context.store(f"standing/{body.org}", MemberStatus(status.state, status.since, body.tls_until_ms))
    if _changes_key_in_force(context, body):
        accept_change(context, Rekey(body.org, body.node_key))
    context.emit("card", body.org.encode())


def keep_card(membership: WritableView, card: Card, time_ms: int) -> None:
    """Store the card, its certificate next to the previous one, and its keys."""
    body = card.body
    certificates = membership.load(Certificates, f"certificates/{body.org}")
    if certificates is None or certificates.current != body.tls_certificate:
        replaced = None if certificates is None else certificates.current
        until_ms = 0 if certificates is None else time_ms + TLS_OVERLAP_MS
        if certificates is not None and certificates.previous is not None:
            membership.delete(f"overlap/{certificates.previous_until_ms:020d}/{body.org}")
        if replaced is not None:
            membership.put(f"overlap/{until_ms:020d}/{body.org}", b"")
        membership.store(f"certificates/{body.org}", Certificates(body.tls_certificate, replaced, until_ms))
    for key in store.keys_of(body):
        record = store.known_key(membership, body.org, key)
        is_organisation_key = key == body.organisation_key or (record is not None and record.is_organisation_key)
        membership.store(store.key_key(body.org, key), KnownKey(is_organisation_key, revoked=False))
    membership.store(f"card/{body.org}", card)
    store.increment_epoch(membership)


def end_overlaps(membership: WritableView, time_ms: int) -> None:
    """Delete replaced certificates whose overlap period has ended. Runs at the start of each block."""
    for key, _ in membership.scan("overlap/"):
        _, until, org = key.split("/")
        if int(until) > time_ms:
            break
        certificates = membership.load(Certificates, f"certificates/{org}")
        assert certificates is not None, "an overlap has its certificates"
        membership.store(f"certificates/{org}", Certificates(certificates.current, None, 0))
        membership.delete(key)
        store.increment_epoch(membership)


def add_founder(membership: WritableView, card: Card) -> None:
    """Write the entries of a founder."""
    keep_card(membership, card, 0)
    store.set_status(membership, card.body.org, State.MEMBER, Height(1))


def _check_rekey(context: Context, org: OrgId) -> None:
    """Raise `Rejected` if a change of key is already queued: one organisation must not fill the queue."""
    if any(isinstance(queued.change, Rekey) and queued.change.org == org for _, queued in store.queue(context)):
        raise Rejected("rotation-waits", "The last new node key is not in force yet; present the card again then.")


def _changes_key_in_force(context: Context, body: CardBody) -> bool:
    """Whether the card changes the node key with which the organisation votes, or will vote soon."""
    return coming_members(context, context.frame.next_members).keys.get(body.org, body.node_key) != body.node_key


def _count_rotation(context: Context, org: OrgId) -> None:
    """Count a change of the node key. Raises `Rejected` if there were too many.

    Changes that the members voted for are not counted, so that a stolen key can always be replaced.
    """
    until_ms = max(context.time_ms, context.load(int, f"rotated/{org}") or 0) + ROTATION_MS
    wait_ms = until_ms - context.time_ms - ROTATIONS_AT_ONCE * ROTATION_MS
    if wait_ms > 0:
        raise Rejected(
            "rotated-often",
            f"{org} changed its node key too often; it may again in {-(-wait_ms // DAY_MS)} days, and at once if the "
            "members agree to the card: lepton network replace.",
        )
    context.store(f"rotated/{org}", until_ms)
