"""User-facing messages for the contracts' refusals.

A refusal's reason is part of its receipt, and blocks commit to their receipts, so the text in a contract can never
change. This table gives clearer wording for the reasons that a command can run into. It is for display only: receipts,
proofs, audits and `lepton chain` keep the original.
"""

import re
from collections.abc import Mapping
from functools import cache

_UNKNOWN_DATA = {
    "No data set is registered under this name; its form is owner/name.": (
        "No such data set. Data sets are named OWNER/NAME; to list them, run: lepton data list"
    )
}
_UNKNOWN_VERSION = {"The data set has no version of this number.": "The data set has no such version."}
_UNKNOWN_AGREEMENT = {
    "No agreement has this id; list the agreements to see theirs.": (
        "No such agreement. To list agreements, run: lepton agreement list"
    )
}
_UNKNOWN_GRANT = {"No request or authorisation of this id is on the ledger.": "No grant or authorization has this id."}
_NOT_GRANTED = {
    "The request has not been granted; its owner has to decide first.": (
        "The data set's owner has not granted the request yet."
    )
}
_REFUSED = {
    "The owner refused the request; ask again with other words, or another purpose.": (
        "The owner refused the request. Send a new one with a different message or purpose."
    )
}
_REVOKED = {
    "The owner has revoked the grant; request access anew.": "The owner revoked the grant. Request access again.",
    "The owner has withdrawn this authorisation; ask it for a new one.": (
        "The owner withdrew this authorization. Ask the owner for a new one."
    ),
}
_CANCELLED = {
    "The request was cancelled by who made it; request access anew.": (
        "The requester cancelled the request. Request access again."
    )
}
_NOT_USABLE = {
    **_UNKNOWN_GRANT,
    **_NOT_GRANTED,
    **_REFUSED,
    **_REVOKED,
    **_CANCELLED,
    "The basis lets {org} use {data}, nobody else and nothing else.": "The grant only allows {org} to use {data}.",
    "The basis is for the operation {granted}; request {needed}.": (
        "The grant is for the operation '{granted}'. Request access for '{needed}'."
    ),
}

MESSAGES: Mapping[str, Mapping[str, Mapping[str, str]]] = {
    "access": {
        "unknown-data": _UNKNOWN_DATA,
        "unknown-version": _UNKNOWN_VERSION,
        "unknown-agreement": _UNKNOWN_AGREEMENT,
        "unknown-basis": _UNKNOWN_GRANT,
        "not-granted": _NOT_GRANTED,
        "refused": _REFUSED,
        "revoked": _REVOKED,
        "cancelled": _CANCELLED,
        "unknown-request": {
            "No request has this id; list the requests to see theirs.": (
                "No such request. To list requests, run: lepton data requests"
            )
        },
        "not-member": {
            "Who asked is no longer a member of this network; refuse the request.": (
                "The requester is no longer a member of this network. Refuse the request instead."
            )
        },
        "not-requester": {
            "Only {org}, who made the request, cancels it.": "Only the requester, {org}, can cancel this request."
        },
        "not-owner": {
            "Only the owner of the data set decides on its requests.": (
                "Only the data set's owner can grant, refuse or revoke access to it."
            )
        },
        "own-data": {
            "The data set is your own; you need to ask nobody.": "You own this data set and need not request access."
        },
        "bad-words": {
            "Words to the owner have at most {n} characters.": (
                "The message to the owner must have at most {n} characters, and no control characters."
            )
        },
        "not-party": {"You are no party of this agreement.": "You are not a party to this agreement."},
        "purpose-outside": {
            "The agreement does not name this purpose; use its own words.": (
                "The purpose must match one of the agreement's purposes exactly."
            )
        },
        "wrong-state": {
            "The request is {state}; it would have to be {wanted}.": (
                "The request is {state}. This is only possible while it is {wanted}."
            )
        },
        "too-many": {
            "You have {n} open requests for this data set; cancel one first.": (
                "You already have {n} open requests for this data set, which is the limit. Cancel one first."
            )
        },
        "other-data": {
            "The agreement does not name this data set.": (
                "The agreement does not cover this data set. To see its terms, run: lepton agreement show ID"
            )
        },
        "not-recipient": {"Only {org} fetches on this basis.": ("Only {org} can fetch data under this grant.")},
    },
    "agreements": {
        "unknown-agreement": _UNKNOWN_AGREEMENT,
        "bad-terms": {
            "Name 2 to {high} parties, each once, in order.": (
                "An agreement needs 2 to {high} parties, sorted and without duplicates."
            ),
            "Name 1 to {n} data sets once, in order.": (
                "An agreement needs 1 to {n} data sets, sorted and without duplicates."
            ),
            "Name 1 to {n} purposes of at most {length} characters, each once, in order.": (
                "An agreement needs 1 to {n} purposes of at most {length} characters, sorted and without duplicates."
            ),
            "The expiry lies after the present, by a hundred years at most.": (
                "The expiry date must be in the future, and at most 100 years away."
            ),
        },
        "not-party": {
            "Who drafts an agreement is one of its parties.": "You must be a party to an agreement that you draft.",
            "Only the agreement's parties sign it or withdraw from it.": (
                "Only the parties to an agreement can sign it or withdraw from it."
            ),
        },
        "already-signed": {"You have signed this agreement.": "You have already signed this agreement."},
        "not-member": {
            "Every party must be a member of the network.": (
                "A party is not a member of this network. To list the members, run: lepton network members"
            )
        },
    },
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
                "The organisation has already been admitted. It can publish a new card without a vote."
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
                "The ledger already has this organisation's card number {n}. A new card needs a higher number."
            )
        },
        "bad-card": {
            "The ledger has card {last} of it; number the new one {next}.": (
                "The card's number is too high. The ledger has card number {last}, so use {next}."
            )
        },
        "not-endorsed": {
            "A new organisation key needs the old one's signature, or a motion.": (
                "A new organisation key must be signed with the old key, or approved by a vote of the members."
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
    "replicas": {
        "unknown-data": _UNKNOWN_DATA,
        "unknown-version": _UNKNOWN_VERSION,
        "own-data": {
            "A copy is kept by another member than the owner.": (
                "The owner cannot hold a replica of its own data set. Choose another member."
            )
        },
        "already-asked": {
            "This member was asked to keep this version already.": (
                "This member has already been asked to hold a replica of this version."
            )
        },
        "not-asked": {
            "Nobody asked this member to keep this version.": (
                "This member has not been asked to hold a replica of this version."
            )
        },
        "too-many": {
            "A member keeps at most {n} copies for you; release one first.": (
                "This member already holds {n} of your replicas, which is the limit. Release one first."
            ),
            "A version has at most {n} copies; release one first.": (
                "This version already has {n} replicas, which is the limit. Release one first."
            ),
        },
    },
    "resources": {
        "not-member": {"Only members lend and borrow.": "Only members can offer or lease resources."},
        "bad-offer": {
            "Offer whole numbers, and for one lease no more than in total.": (
                "Amounts must be non-negative integers, and the limit per lease must not exceed the total."
            ),
            "A lease lasts up to a year, and hours are minutes of the day.": (
                "The longest lease must be positive and at most one year, and hours must be between 00:00 and 23:59."
            ),
        },
        "bad-amount": {
            "Ask for whole numbers, and for more than nothing.": (
                "Amounts must be non-negative integers, and at least one must be above zero."
            )
        },
        "bad-length": {
            "Ask for a time of up to a year.": "The duration must be positive and at most one year.",
            "The provider no longer lends for so long; ask for less.": (
                "The provider no longer offers leases of this length. Request a shorter one."
            ),
        },
        "too-many": {
            "At most {n} of your applications wait at a time; release one first.": (
                "You already have {n} pending lease applications, which is the limit. Release one first."
            )
        },
        "not-holder": {"Only the holder renews a lease.": "Only the holder of a lease can renew it."},
        "not-party": {
            "Only the holder and the provider end a lease.": "Only the holder or the provider of a lease can end it."
        },
        "wrong-state": {
            "The lease has not begun or has ended; apply for a new one.": (
                "The lease is not active. To get a new one, run: lepton resource lease"
            )
        },
        "unknown-lease": {
            "No lease has this id, or it has been released.": (
                "No such lease; released leases are deleted. To list leases, run: lepton resource list"
            )
        },
    },
    "rules": {
        "bad-name": {
            "A contract's name is 1 to 63 of a-z, 0-9, '.', '-' and '_'.": (
                "A contract's name must have 1 to 63 characters from a-z, 0-9, '.', '-' and '_'."
            )
        },
        "bad-data": {
            "A contract is for at least one data set of yours.": "A contract must list at least one of your data sets."
        },
        "bad-height": {
            "A version holds from a coming height on, at most {n} blocks ahead.": (
                "The new version must take effect at a future height, at most {n} blocks ahead."
            ),
            "Version {version} holds from height {height} on; name a later one.": (
                "Version {version} takes effect at height {height}. Choose a later height."
            ),
        },
        "too-many-planned": {
            "{n} versions are to come already; wait for one of them.": (
                "{n} versions are already scheduled, which is the limit. Wait until one takes effect."
            )
        },
        "bound-elsewhere": {
            "Another contract of yours decides over this data set; upgrade that one.": (
                "Another of your contracts already controls access to this data set. Upgrade that contract instead."
            )
        },
        "already-deployed": {
            "You have a contract of this name; upgrade it.": (
                "You already have a contract with this name. To change it, run: lepton contract upgrade FILE"
            )
        },
        "unknown-contract": {
            "You have no contract of this name; deploy it.": (
                "You have no contract with this name. To publish it, run: lepton contract deploy FILE"
            )
        },
        "unknown-data": {
            "A data set that the contract names is not registered; register it first.": (
                "The contract lists a data set that you have not registered. To list yours, run: lepton data list"
            )
        },
    },
    "schemas": {
        "bad-name": {
            "A schema's name is 1 to 63 of a-z, 0-9, '.', '-' and '_'.": (
                "A schema's name must have 1 to 63 characters from a-z, 0-9, '.', '-' and '_'."
            )
        },
        "already-registered": {
            "The newest version of this schema says the very same.": (
                "The schema is identical to its latest registered version."
            )
        },
    },
    "sharing": {
        "unknown-data": _UNKNOWN_DATA,
        "bad-name": {
            "A data set's name is 1 to 63 of a-z, 0-9, '.', '-' and '_'.": (
                "A data set's name must have 1 to 63 characters from a-z, 0-9, '.', '-' and '_'."
            )
        },
        "already-registered": {
            "This very version of the data set is registered already.": (
                "This version of the data set is already registered."
            )
        },
        "bad-description": {
            "The description is of no known kind, or a part of it too long or unsafe to show.": (
                "The data set's description is invalid: its format is unknown, or its label, purpose or a column name "
                "is too long or contains control characters."
            )
        },
        "unknown-schema": {
            "No schema is registered under this name; its form is owner/name/number.": (
                "No such schema. Schemas are named OWNER/NAME/VERSION; to list them, run: lepton schema list"
            )
        },
        "already-shared": {
            "This was recorded before; a new handing over takes a new salt.": (
                "This handover is already recorded. To record another one, use a new salt."
            )
        },
        "own-data": {"The owner needs no authorisation.": ("You own this data set and need no authorization.")},
        "already-authorized": {"The recipient is authorised already.": ("The recipient is already authorized.")},
        "not-authorized": {
            "The recipient is not authorised; authorise it first.": (
                "The recipient is not authorized for this data set."
            )
        },
        "revoked": {
            "The recipient's authorisation was withdrawn; authorise it again first.": (
                "The recipient's authorization has already been withdrawn."
            )
        },
    },
    "tasks": {
        "not-usable": _NOT_USABLE,
        "unknown-task": {
            "No task has this id; list the tasks to see theirs.": "No such task. To list tasks, run: lepton task list"
        },
        "no-basis": {
            "The data set is another's: name the grant that lets you compute on it.": (
                "The data set belongs to another member. You need a grant to compute on it."
            )
        },
        "purpose-outside": {
            "It was granted for another purpose: {purpose}.": "The grant is for another purpose, '{purpose}'."
        },
        "bad-needs": {
            "An item needs at least one core, and no storage.": (
                "Each item must request at least one core, and cannot request storage."
            )
        },
        "bad-time": {
            "A task begins within a year, and runs for a year at most.": (
                "start_within and run_at_most must be positive and at most one year."
            )
        },
        "bad-data": {
            "A task on data has one item for each data set, and each data set once.": (
                "A task that runs on data sets must list each one once and have one item per data set."
            )
        },
        "not-owner": {
            "Only the task's owner judges its results and stops it.": (
                "Only the task's owner can verify its results or stop it."
            )
        },
        "not-member": {"Only a member proposes a task.": ("Only active members can run tasks.")},
        "unknown-data": {
            "No data set of this name is registered; list the data sets.": (
                "The task names a data set that is not registered. To list data sets, run: lepton data list"
            )
        },
        "too-many": {
            "You have {n} tasks already; wait until one ends, or stop one.": (
                "You already have {n} active tasks, which is the limit. Wait until one ends, or stop one."
            )
        },
        "ended": {"The task has ended already.": ("The task has already ended.")},
    },
    "training": {
        "not-usable": _NOT_USABLE,
        "bad-reason": {
            "give the reason in at most {n} printable characters": (
                "The reason must be one line of at most {n} characters."
            )
        },
        "unknown-job": {
            "no job has this id; list the jobs to see theirs": "No such job. To list jobs, run: lepton job list"
        },
        "no-basis": {
            "the data set is another's: name the grant that lets you train on it": (
                "The data set belongs to another member. You need a grant to train on it."
            )
        },
        "purpose-outside": {
            "It was granted for the purpose {granted}, and the job is for another: {purpose}.": (
                "Access was granted for the purpose '{granted}', but the job's purpose is '{purpose}'."
            )
        },
        "bad-purpose": {
            "say what the model is for in 1 to {n} characters": (
                "The job's purpose must be one line of 1 to {n} characters."
            )
        },
        "bad-patience": {
            "wait 1 to {n} training rounds for a better model": (
                "The early stopping patience must be between 1 and {n} rounds."
            )
        },
        "bad-rounds": {"ask for 1 to {n} training rounds": "The number of rounds must be between 1 and {n}."},
        "bad-minimum": {
            "the minimum is between 1 and the number of participants": (
                "The minimum number of contributors must be between 1 and the number of participants."
            )
        },
        "bad-cap": {
            "the weight cap is at least 1000, which weighs all alike": (
                "The weight cap is out of range. The minimum, 1000 per mille, weights all participants equally."
            )
        },
        "already": {
            "you have approved this job; it starts when all participants have": (
                "You have already approved this job. It starts once all participants have approved it."
            )
        },
        "not-participant": {
            "the job's terms do not name you as a participant": "You are not a participant in this job."
        },
        "not-proposer": {
            "only {org}, who proposed the job, withdraws it": "Only the proposer, {org}, can withdraw this job.",
            "only the member that proposed the job stops it": "Only the member that proposed the job can stop it.",
        },
        "wrong-state": {
            "the job is {state} and takes no more answers": (
                "The job is {state} and can no longer be approved or refused."
            )
        },
        "left-out": {"you take no part in this job any more": "You are no longer a participant in this job."},
        "not-member": {
            "every participant must be a member of the network": (
                "A participant is not a member of this network. To list the members, run: lepton network members"
            ),
            "only a member proposes a job": ("Only active members can propose jobs."),
        },
        "unknown-data": {
            "no such version of this data set is registered; list the data sets": (
                "This version of the data set is not registered. To list data sets, run: lepton data list"
            )
        },
    },
}
"""Contract, then error code, then the reason as in the receipt and its message. `{name}` stands for a value."""

_DATA_PREFIX = r"(?P<data_prefix>(?:\S+/\S+: )?)"
"""Tasks and jobs put `owner/name: ` before a reason that concerns one of their data sets."""


def refusal_message(contract: str, code: str, reason: str) -> str:
    """The message to show for a contract's refusal, or `reason` itself if the table has none."""
    for template, message in MESSAGES.get(contract, {}).get(code, {}).items():
        if match := _pattern(template).fullmatch(reason):
            return match["data_prefix"] + message.format_map(match.groupdict())
    return reason


@cache
def _pattern(template: str) -> re.Pattern[str]:
    return re.compile(_DATA_PREFIX + re.sub(r"\\{(\w+)\\}", r"(?P<\1>.+?)", re.escape(template)))
