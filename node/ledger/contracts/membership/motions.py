"""The methods by which members vote on motions, and the effects of a motion that passes."""

from dataclasses import replace
from typing import assert_never

from node.base.types import Card, Digest, OrgId, PublicKey, is_cel_version
from node.ledger.contracts.contract import Context, Rejected
from node.ledger.contracts.membership import store
from node.ledger.contracts.membership.cards import check_card, take_card
from node.ledger.contracts.membership.changes import accept_change, coming_members
from node.ledger.contracts.membership.types import (
    Admit,
    Adopt,
    Departure,
    Motion,
    OpenMotion,
    Remove,
    Replace,
    Revoke,
    State,
    Support,
    Suspend,
    Upgrade,
    Withdraw,
    motion_id,
)

ADOPT_AHEAD_MIN = 2
"""Minimum number of blocks between the vote on a CEL version and the first block that uses it."""
ADOPT_AHEAD_MAX = 10_000_000
MOTIONS_PER_ORG_MAX = 16
"""Maximum number of open motions per organisation."""


def support(context: Context, call: Support) -> None:
    """Vote for a motion."""
    vote(context, call.motion)


def vote(context: Context, proposed: Motion) -> None:
    """Count the caller's vote for a motion, and apply the motion if it now has a quorum."""
    _check_voter(context)
    _check(context, proposed)
    id_ = motion_id(proposed)
    record = store.open_motion(context, id_)
    if record is not None and record.until_ms < context.time_ms:
        # An expired motion starts again without its earlier supporters.
        _close(context, id_, record)
        record = None
    motion = record or _open_motion(context, proposed)
    supporters = tuple(sorted({*motion.supporters, context.org}))
    # Count only supporters that are members now.
    counted = sum(1 for org in supporters if org in context.members.keys)
    if counted >= context.members.quorum:
        _close(context, id_, motion)
        _enact(context, proposed)
        context.emit("passed", id_)
    elif context.org in motion.supporters:
        raise Rejected("already-supported", "You support this motion already; the others must decide.")
    else:
        context.store(_key(id_), OpenMotion(motion.motion, motion.opener, motion.until_ms, supporters))
        context.emit("supported", id_)


def withdraw(context: Context, call: Withdraw) -> None:
    """Withdraw the caller's vote. A motion without supporters is closed."""
    record = store.open_motion(context, call.motion)
    if record is None or context.org not in record.supporters:
        raise Rejected("not-supported", "You support no open motion of this id; list them: lepton network motions.")
    rest = tuple(org for org in record.supporters if org != context.org)
    if rest:
        context.store(_key(call.motion), OpenMotion(record.motion, record.opener, record.until_ms, rest))
    else:
        _close(context, call.motion, record)
    context.emit("withdrawn", call.motion)


def suspend_now(context: Context, org: OrgId) -> bool:
    """Suspend a member without a motion. Returns False if it is not a member, or the last one."""
    if _departure_refusal(context, org) is not None:
        return False
    accept_change(context, Departure(org, State.SUSPENDED))
    return True


def _key(id_: Digest) -> str:
    return f"motion/{id_.hex()}"


def _opened_key(id_: Digest, record: OpenMotion) -> str:
    return f"opened/{record.until_ms:020d}/{record.opener}/{id_.hex()}"


def _check_voter(context: Context) -> None:
    if context.org not in context.members.keys:
        raise Rejected("not-in-force", "Only members in force decide on motions.")


def _open_motion(context: Context, motion: Motion) -> OpenMotion:
    """Open a new motion of the caller. Deletes expired motions first, so that the state does not grow without limit."""
    own_count = 0
    # The keys have all that is needed here. Motions contain cards, and decoding all of them would be slow.
    for key, _ in context.scan("opened/"):
        _, until_ms, opener, id_ = key.split("/")
        if int(until_ms) < context.time_ms:
            context.delete(key)
            context.delete(f"motion/{id_}")
        elif opener == context.org:
            own_count += 1
    if own_count >= MOTIONS_PER_ORG_MAX:
        raise Rejected("too-many-motions", f"{MOTIONS_PER_ORG_MAX} motions of yours are open; withdraw one first.")
    record = OpenMotion(motion, context.org, context.time_ms + context.frame.parameters.motion_ms, ())
    context.put(_opened_key(motion_id(motion), record), b"")
    return record


def _close(context: Context, id_: Digest, record: OpenMotion) -> None:
    context.delete(_key(id_))
    context.delete(_opened_key(id_, record))


def _check(context: Context, motion: Motion) -> None:
    """Raise `Rejected` for a motion that could not take effect now, so that nobody votes on it in vain."""
    match motion:
        case Admit(card):
            status = store.status_of(context, card.body.org)
            if status is not None and status.state in (State.CANDIDATE, State.MEMBER):
                raise Rejected("already-admitted", "The organisation is in the network; it presents new cards itself.")
            if status is not None and status.state is State.REMOVED:
                _check_same_organisation(context, card)
            if store.card_of(context, card.body.org) != card:
                check_card(context, card)
            else:
                _check_known_card(context, card.body.org)
        case Suspend(org):
            if refusal := _departure_refusal(context, org):
                raise Rejected(*refusal)
        case Remove(org):
            status = store.status_of(context, org)
            if status is None or status.state is State.REMOVED:
                raise Rejected("not-a-member", "There is no such organisation in the network to remove.")
            leaves_set = status.state is State.MEMBER or org in _upcoming_keys(context)
            if leaves_set and (refusal := _departure_refusal(context, org)):
                raise Rejected(*refusal)
        case Revoke(org, key):
            key_record = store.known_key(context, org, key)
            if key_record is None:
                raise Rejected("unknown-key", "This organisation never had such a key; compare its card.")
            if key_record.revoked:
                raise Rejected("already-revoked", "The key is revoked already.")
        case Adopt(version, from_height):
            if not is_cel_version(version):
                raise Rejected("bad-version", "A version is 1 to 32 of a-z, 0-9, '.', '+' and '-'.")
            if not context.height + ADOPT_AHEAD_MIN <= from_height <= context.height + ADOPT_AHEAD_MAX:
                raise Rejected("bad-height", "Name a height that is still to come, so that all can prepare for it.")
        case Upgrade(number):
            # No upper bound from this software's own version: all members must decide alike.
            current = store.passed_upgrade(context) or context.protocol
            if number <= current:
                raise Rejected("not-newer", f"The network already uses protocol version {current}.")
        case Replace(card):
            is_absent = context.get(store.absent_key(card.body.org)) is not None
            if not (store.may_connect(context, card.body.org) or is_absent):
                raise Rejected("not-a-member", "The organisation is not in the network; admit its card instead.")
            check_card(context, card)
        case _:
            assert_never(motion)


def _enact(context: Context, motion: Motion) -> None:
    match motion:
        case Admit(card):
            if store.card_of(context, card.body.org) != card:
                take_card(context, card)
            store.set_status(context, card.body.org, State.CANDIDATE, context.next_height)
            context.delete(store.absent_key(card.body.org))
        case Suspend(org):
            accept_change(context, Departure(org, State.SUSPENDED))
        case Remove(org):
            part(context, org)
        case Revoke(org, key):
            _revoke(context, org, key)
        case Replace(card):
            take_card(context, card)
        case Adopt(version, from_height):
            context.put(store.cel_key(from_height), version.encode())
        case Upgrade(number):
            context.store(store.UPGRADE_KEY, number)
        case _:
            assert_never(motion)


def part(context: Context, org: OrgId) -> None:
    """Remove an organisation from the network: through the queue if it votes or soon will, else at once."""
    if org in _upcoming_keys(context):
        accept_change(context, Departure(org, State.REMOVED))
    else:
        store.set_status(context, org, State.REMOVED, context.next_height)


def _revoke(context: Context, org: OrgId, key: PublicKey) -> None:
    key_record = store.known_key(context, org, key)
    assert key_record is not None, "checked when the motion was supported"
    context.store(store.key_key(org, key), replace(key_record, revoked=True))
    store.increment_epoch(context)
    # A thief could vote with the stolen key, so its owner is suspended until it is admitted with a new one. The last
    # member is not suspended, because nobody could admit it again.
    if _upcoming_keys(context).get(org) == key:
        suspend_now(context, org)


def _check_same_organisation(context: Context, card: Card) -> None:
    """Raise `Rejected` unless the card is from the organisation that had this name before.

    Grants, agreements and data sets belong to a name for ever, so no other organisation may take it. Any organisation
    key that it ever had is accepted, unless it was revoked, because the newest may be a thief's.
    """
    org = card.body.org
    key_record = store.known_key(context, org, card.body.organisation_key)
    if key_record is None or not key_record.is_organisation_key:
        raise Rejected(
            "name-taken",
            f"{org} was an organisation with another organisation key, whose rights stand under this name: "
            "whoever lacks that key needs another name.",
        )


def _check_known_card(context: Context, org: OrgId) -> None:
    """Raise `Rejected` if the card on the ledger cannot be used to admit its organisation again."""
    card = store.card_of(context, org)
    assert card is not None, "compared by the caller"
    if any(store.is_revoked(context, org, key) for key in store.keys_of(card.body)):
        raise Rejected("revoked-key", "A key of this card was revoked; the organisation needs a new card.")
    if card.body.tls_until_ms <= context.time_ms:
        raise Rejected("term-over", "The TLS term of this card is over; the organisation needs a new card.")


def _upcoming_keys(context: Context) -> dict[OrgId, PublicKey]:
    return coming_members(context, context.frame.next_members).keys


def _departure_refusal(context: Context, org: OrgId) -> tuple[str, str] | None:
    upcoming_keys = _upcoming_keys(context)
    if org not in upcoming_keys:
        return "not-a-member", "The organisation is no member, or is leaving already."
    if len(upcoming_keys) == 1:
        return "last-member", "It is the last member; admit another before it goes."
    return None
