"""Messages of the contracts for data sets and their use."""

from collections.abc import Mapping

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


def _as_they_are(*templates: str) -> dict[str, str]:
    """Reasons that need no other wording, but whose values a translation must find."""
    return {template: template for template in templates}


_AGREEMENT_WITHDRAWN = _as_they_are("{org} withdrew from the agreement; draft a new one.")
NOT_USABLE = {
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

DATA_MESSAGES: Mapping[str, Mapping[str, Mapping[str, str]]] = {
    "access": {
        "unknown-data": _UNKNOWN_DATA,
        "unknown-version": _UNKNOWN_VERSION,
        "unknown-agreement": _UNKNOWN_AGREEMENT,
        "unknown-basis": _UNKNOWN_GRANT,
        "not-granted": _NOT_GRANTED,
        "refused": _REFUSED,
        "revoked": _REVOKED,
        "cancelled": _CANCELLED,
        "agreement-withdrawn": _AGREEMENT_WITHDRAWN,
        "agreement-not-signed": _as_they_are("The agreement is not in force: {org} has yet to sign it."),
        "operation-outside": _as_they_are("The agreement allows only: {operations}."),
        "version-outside": _as_they_are("The agreement does not cover version {number}."),
        "bad-terms": _as_they_are(
            "This request can be granted only for: {operations}.",
            "The agreement does not let {org} benefit.",
            "The data set has no version {number}. Its latest version is {latest}.",
        ),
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
        "not-recipient": {
            "Only {org} fetches on this basis.": "Only {org} can fetch data under this grant.",
            **_as_they_are("The agreement gives access only to: {orgs}."),
        },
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
}
