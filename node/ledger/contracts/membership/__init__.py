"""Network membership: the founders in the genesis, and the organisations that members admit by vote.

A motion passes when a quorum of the current members supports it. An admitted organisation is a candidate until it shows
with `ready` that it has caught up. Accepted changes to the member set are queued and take effect two blocks
later, at most max(1, floor((n - 1) / 3)) of them with each block.

===============================  ==================================================================================
key                              value
===============================  ==================================================================================
``card/<organisation>``          `Card`: the newest
``standing/<organisation>``      `MemberStatus`: candidate, member, suspended or removed
``candidate/<organisation>``     empty; exists while the organisation is a candidate
``absent/<organisation>``        empty; a refounding removed it, and it has not been admitted again
``certificates/<organisation>``  `Certificates`: the newest, and for a while the previous one
``overlap/<time>/<org>``         empty; when the previous certificate stops being valid
``key/<organisation>/<hex>``     `KnownKey`: every key of every accepted card, for ever
``contact/<organisation>``       `Contact`: how to reach its people, if it has published that
``motion/<id, hex>``             `OpenMotion`
``opened/<time>/<org>/<id>``     empty; when the motion expires, and who opened it
``queue/<number>``               `Queued`: an accepted change that is not in force yet
``replaced/<organisation>``      the previous node key
``rotated/<organisation>``       block time at which no earlier change of the node key counts towards the limit
``recovered/<org>/<height>``     `Recovered`: an operator let the member vote again after a lost vote log
``cel/<height>``                 the version of CEL that is used from this height on
``upgrade``                      int; the protocol version adopted in this block, moved to `sys/protocol` at its end
``epoch``                        int; incremented whenever the allowed peers, certificates or addresses change
===============================  ==================================================================================

Refusals: already-admitted, already-leaving, already-ready, already-revoked, already-supported, bad-card, bad-contact,
bad-height, bad-signature, bad-version, known, last-member, name-taken, not-a-candidate, not-a-member, not-endorsed,
not-in-force, not-newer, not-supported, old-card, old-height, revoked-key, rotated-often, rotation-waits, term-over,
too-many-motions, unknown-height, unknown-key, wrong-root.
"""

from node.ledger.contracts.about import ABOUT_SINCE
from node.ledger.contracts.contract import Contract, Method
from node.ledger.contracts.membership.cards import add_founder, end_overlaps, present
from node.ledger.contracts.membership.changes import changes_max, coming_members, take_changes
from node.ledger.contracts.membership.contacts import Contact, publish_contact
from node.ledger.contracts.membership.lifecycle import leave, ready, recovered
from node.ledger.contracts.membership.motions import support, suspend_now, vote, withdraw
from node.ledger.contracts.membership.store import (
    NAME,
    candidates,
    card_of,
    cel_coming,
    cel_version_at,
    certificates_of,
    departing,
    epoch,
    fingerprint,
    has_queue,
    is_revoked,
    keys_of,
    may_connect,
    open_motion,
    open_motions,
    queue,
    replaced_key,
    status_of,
    statuses,
    take_upgrade,
)
from node.ledger.contracts.membership.types import (
    Admit,
    Adopt,
    Certificates,
    Change,
    Departure,
    Join,
    Leave,
    MemberStatus,
    Motion,
    OpenMotion,
    Present,
    Queued,
    Ready,
    Recovered,
    Rekey,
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

__all__ = [
    "MEMBERSHIP",
    "NAME",
    "Admit",
    "Adopt",
    "Certificates",
    "Change",
    "Departure",
    "Join",
    "Leave",
    "MemberStatus",
    "Motion",
    "OpenMotion",
    "Present",
    "Queued",
    "Ready",
    "Recovered",
    "Rekey",
    "Remove",
    "Replace",
    "Revoke",
    "State",
    "Support",
    "Suspend",
    "Upgrade",
    "Withdraw",
    "add_founder",
    "candidates",
    "card_of",
    "cel_coming",
    "cel_version_at",
    "certificates_of",
    "changes_max",
    "coming_members",
    "departing",
    "end_overlaps",
    "epoch",
    "fingerprint",
    "has_queue",
    "is_revoked",
    "keys_of",
    "may_connect",
    "motion_id",
    "open_motion",
    "open_motions",
    "queue",
    "replaced_key",
    "status_of",
    "statuses",
    "suspend_now",
    "take_changes",
    "take_upgrade",
]

MEMBERSHIP = Contract(
    NAME,
    {
        "support": Method(Support, support),
        "upgrade": Method(Upgrade, vote),
        "withdraw": Method(Withdraw, withdraw),
        "present": Method(Present, present),
        "ready": Method(Ready, ready),
        "leave": Method(Leave, leave),
        "recovered": Method(Recovered, recovered),
        "contact": Method(Contact, publish_contact, since=ABOUT_SINCE),
    },
)
