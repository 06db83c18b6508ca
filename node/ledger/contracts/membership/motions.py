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
"""The least number of blocks between a vote on a version of CEL and the first block that uses it."""
ADOPT_AHEAD_MAX = 10_000_000
MOTIONS_PER_ORG_MAX = 16
"""How many motions of one organisation may be open at the same time."""


def support(context: Context, call: Support) -> None:
    """The method `support`."""
    vote(context, call.motion)


def vote(context: Context, proposed: Motion) -> None:
    """Count the caller's vote for a motion, and apply the motion if it now has a quorum."""
    _check_voter(context)
    _check(context, proposed)
    id_ = motion_id(proposed)
    found = store.open_motion(context, id_)
    if found is not None and found.until_ms < context.time_ms:
        # An expired motion starts again without its earlier supporters.
        _close(context, id_, found)
        found = None
    motion = found or _opened(context, proposed)
    supporters = tuple(sorted({*motion.supporters, context.org}))
    # Count only supporters that are members now.
    counted = sum(1 for org in supporters if org in context.members.keys)
    if counted >= context.members.quorum:
        _close(context, id_, motion)
        _pass(context, proposed)
        context.emit("passed", id_)
    elif context.org in motion.supporters:
        raise Rejected("already-supported", "You support this motion already; the others must decide.")
    else:
        context.store(_key(id_), OpenMotion(motion.motion, motion.opener, motion.until_ms, supporters))
        context.emit("supported", id_)


def withdraw(context: Context, call: Withdraw) -> None:
    """The method `withdraw`."""
    found = store.open_motion(context, call.motion)
    if found is None or context.org not in found.supporters:
        raise Rejected("not-supported", "You support no open motion of this id; list them: lepton network motions.")
    rest = tuple(org for org in found.supporters if org != context.org)
    if rest:
        context.store(_key(call.motion), OpenMotion(found.motion, found.opener, found.until_ms, rest))
    else:
        _close(context, call.motion, found)
    context.emit("withdrawn", call.motion)


def suspend_now(context: Context, org: OrgId) -> bool:
    """Suspend a member without a motion. Returns False if it is not a member, or the last one."""
    if _refusal_to_part(context, org) is not None:
        return False
    accept_change(context, Departure(org, State.SUSPENDED))
    return True


def _key(id_: Digest) -> str:
    return f"motion/{id_.hex()}"


def _opened_key(id_: Digest, found: OpenMotion) -> str:
    return f"opened/{found.until_ms:020d}/{found.opener}/{id_.hex()}"


def _check_voter(context: Context) -> None:
    if context.org not in context.members.keys:
        raise Rejected("not-in-force", "Only members in force decide on motions.")


def _opened(context: Context, motion: Motion) -> OpenMotion:
    """Open a new motion of the caller. Deletes expired motions first, so that the state does not grow without limit."""
    mine = 0
    # The keys have all that is needed here. Motions contain cards, and decoding all of them would be slow.
    for key, _ in context.scan("opened/"):
        _, until_ms, opener, id_ = key.split("/")
        if int(until_ms) < context.time_ms:
            context.delete(key)
            context.delete(f"motion/{id_}")
        elif opener == context.org:
            mine += 1
    if mine >= MOTIONS_PER_ORG_MAX:
        raise Rejected("too-many-motions", f"{MOTIONS_PER_ORG_MAX} motions of yours are open; withdraw one first.")
    found = OpenMotion(motion, context.org, context.time_ms + context.frame.parameters.motion_ms, ())
    context.put(_opened_key(motion_id(motion), found), b"")
    return found


def _close(context: Context, id_: Digest, found: OpenMotion) -> None:
    context.delete(_key(id_))
    context.delete(_opened_key(id_, found))


def _check(context: Context, motion: Motion) -> None:
    """Raise `Rejected` for a motion that could not take effect now, so that nobody votes on it in vain."""
    match motion:
        case Admit(card):
            standing = store.status_of(context, card.body.org)
            if standing is not None and standing.state in (State.CANDIDATE, State.MEMBER):
                raise Rejected("already-admitted", "The organisation is in the network; it presents new cards itself.")
            if standing is not None and standing.state is State.REMOVED:
                _check_same_organisation(context, card)
            if store.card_of(context, card.body.org) != card:
                check_card(context, card)
            else:
                _check_known_card(context, card.body.org)
        case Suspend(org):
            if refusal := _refusal_to_part(context, org):
                raise Rejected(*refusal)
        case Remove(org):
            standing = store.status_of(context, org)
            if standing is None or standing.state is State.REMOVED:
                raise Rejected("not-a-member", "There is no such organisation in the network to remove.")
            leaves_set = standing.state is State.MEMBER or org in _coming(context)
            if leaves_set and (refusal := _refusal_to_part(context, org)):
                raise Rejected(*refusal)
        case Revoke(org, key):
            known = store.known_key(context, org, key)
            if known is None:
                raise Rejected("unknown-key", "This organisation never had such a key; compare its card.")
            if known.revoked:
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
            if not store.may_connect(context, card.body.org):
                raise Rejected("not-a-member", "The organisation is not in the network; admit its card instead.")
            check_card(context, card)
        case _:
            assert_never(motion)


def _pass(context: Context, motion: Motion) -> None:
    match motion:
        case Admit(card):
            if store.card_of(context, card.body.org) != card:
                take_card(context, card)
            store.set_status(context, card.body.org, State.CANDIDATE, context.next_height)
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
    if org in _coming(context):
        accept_change(context, Departure(org, State.REMOVED))
    else:
        store.set_status(context, org, State.REMOVED, context.next_height)


def _revoke(context: Context, org: OrgId, key: PublicKey) -> None:
    known = store.known_key(context, org, key)
    assert known is not None, "checked when the motion was supported"
    context.store(store.key_key(org, key), replace(known, revoked=True))
    store.raise_epoch(context)
    # A thief could vote with the stolen key, so its owner is suspended until it is admitted with a new one. The last
    # member is not suspended, because nobody could admit it again.
    if _coming(context).get(org) == key:
        suspend_now(context, org)


def _check_same_organisation(context: Context, card: Card) -> None:
    """Raise `Rejected` unless the card is from the organisation that had this name before.

    Grants, agreements and data sets belong to a name for ever, so no other organisation may take it. Any organisation
    key that it ever had is accepted, unless it was revoked, because the newest may be a thief's.
    """
    org = card.body.org
    known = store.known_key(context, org, card.body.organisation_key)
    if known is None or not known.is_organisation_key:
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


def _coming(context: Context) -> dict[OrgId, PublicKey]:
    return coming_members(context, context.frame.next_members).keys


def _refusal_to_part(context: Context, org: OrgId) -> tuple[str, str] | None:
    coming = _coming(context)
    if org not in coming:
        return "not-a-member", "The organisation is no member, or is leaving already."
    if len(coming) == 1:
        return "last-member", "It is the last member; admit another before it goes."
    return None
