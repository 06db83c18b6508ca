"""Messages of the membership contract."""

from collections.abc import Mapping

MEMBERSHIP_MESSAGES: Mapping[str, Mapping[str, Mapping[str, str]]] = {
    "membership": {
        "not-in-force": {"Only members in force decide on motions.": "Only active members can vote on motions."},
        "already-supported": {
            "You support this motion already; the others must decide.": (
                "You have already voted for this motion. It needs more votes from other members."
            )
        },
        "not-supported": {
            "You support no open motion of this id; list them: lepton network motions.": (
                "You have not voted for an open motion with this id. To list motions, run: lepton network motions"
            )
        },
        "too-many-motions": {
            "{n} motions of yours are open; withdraw one first.": (
                "You already have {n} open motions, which is the limit. Withdraw one first."
            )
        },
        "already-admitted": {
            "The organisation is in the network; it presents new cards itself.": (
                "The organisation has already been admitted. It can publish a new card without a vote. If it has lost "
                "its keys, vote for its new card with: lepton network replace"
            )
        },
        "not-a-member": {
            "The card's organisation is not in this network; a motion must admit it.": (
                "The card's organisation is not in this network. The members must vote to admit it."
            ),
            "The organisation is not in the network; admit its card instead.": (
                "The organisation is not in the network, so it has no card to replace. Admit it instead."
            ),
            "There is no such organisation in the network to remove.": (
                "The network has no such organisation. To list the members, run: lepton network members"
            ),
            "The organisation is no member, or is leaving already.": (
                "The organisation is not a member, or is already leaving."
            ),
        },
        "last-member": {
            "You are the last member; admit another before you leave.": (
                "The last member cannot leave. Admit another member first."
            ),
            "It is the last member; admit another before it goes.": (
                "The last member cannot be suspended or removed. Admit another member first."
            ),
        },
        "unknown-key": {
            "This organisation never had such a key; compare its card.": (
                "None of the organisation's cards contains this key. Check the key against its card."
            )
        },
        "bad-version": {
            "A version is 1 to 32 of a-z, 0-9, '.', '+' and '-'.": (
                "A CEL version must have 1 to 32 characters from a-z, 0-9, '.', '+' and '-'."
            )
        },
        "bad-height": {
            "Name a height that is still to come, so that all can prepare for it.": (
                "The height must be in the future, so that members have time to install the CEL version."
            )
        },
        "name-taken": {
            "{org} was an organisation with another organisation key, whose rights stand under this name: "
            "whoever lacks that key needs another name.": (
                "The name {org} belongs to a former member with a different organisation key, and its rights are "
                "tied to that name. Use that member's key, or choose another name."
            )
        },
        "term-over": {
            "The TLS term of this card is over; the organisation needs a new card.": (
                "The card's TLS certificate has expired. The organisation needs a new card."
            ),
            "The TLS term of {org}'s card is over or out of range; make a new card.": (
                "The TLS certificate on {org}'s card has expired or has an invalid expiry date. Create a new card."
            ),
        },
        "old-card": {
            "The ledger has card {n} of it; number the new one higher.": (
                "The ledger already has this organisation's card number {n}, so this card is in force or outdated. If "
                "the organisation has lost its keys, it makes a newer one with: lepton keys reset --after-card {n}"
            )
        },
        "bad-card": {
            "The ledger has card {last} of it; number the new one {next}.": (
                "The card's number is too high. The ledger has card number {last}, so use {next}."
            )
        },
        "not-endorsed": {
            "A new organisation key needs the old one's signature, or a motion.": (
                "A new organisation key must be signed with the old key, or the members must vote for the card with: "
                "lepton network replace"
            )
        },
        "rotation-waits": {
            "The last new node key is not in force yet; present the card again then.": (
                "The previous node key rotation has not taken effect yet. Try again once it has."
            )
        },
        "rotated-often": {
            "{org} changed its node key too often; it may again in {days} days, and at once if the members agree to "
            "the card: lepton network replace.": (
                "{org} has rotated its node key too often (days until the next rotation: {days}). "
                "To rotate it now, the members must vote for the new card with: lepton network replace"
            )
        },
        "already-leaving": {"You are leaving already.": ("You are already leaving the network.")},
        "already-revoked": {"The key is revoked already.": ("The key is already revoked.")},
        "revoked-key": {
            "A key of this card was revoked; make a new one.": (
                "The card contains a revoked key. Create a card with new keys."
            ),
            "The organisation key on the ledger was revoked; a motion must replace it.": (
                "The organisation key was revoked. The members must vote for a new card with: lepton network replace"
            ),
        },
    },
}
