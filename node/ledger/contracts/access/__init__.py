"""Access to data: requests, the owner's decisions, and fetches.

Every use of data needs a grant, called its *basis*: a granted request, or a `sharing.authorize` transaction.
From protocol version 7, an owner can also store a granted request for the recipient of an agreement.
A basis is valid until it is revoked, it expires, or its agreement ends. All of this is public to the members.

Only `download`, `train` and `authorize` release the data set and its key. From protocol version 2 on, the contract
refuses `fetch` and `seal` for other operations, and granting one does not ask the owner for a key.

===========================================  =======================================================
key                                          value
===========================================  =======================================================
``request/<id>``                             `Request`
``asked/<id>``                               its further operations, if it names several
``terms/<id>``                               `GrantTerms`, unless they are those of the request
``removed/<owner>/<name>``                   `Availability`: the owner has removed the data set
``open/<owner>/<name>/<requester>/<id>``     empty; exists while the request is pending or granted
``listed/all/...``                           requests, newest first: `Context.enlist`
``listed/by-<requester>/...``                the same, by one member
``listed/for-<owner>/...``                   the same, for one member's data sets
``sealed/<basis>/<version>``                 `Sealed`: the version's key was encrypted for the recipient
``due/<owner>/<basis>/<version>``            empty; exists while the owner has to encrypt that key
``unfetched/<recipient>/<basis>/<version>``  empty; the key is encrypted, but the data not fetched yet
``fetch/<id>``                               `Fetched`
``fetches/<basis>``                          `Counts` of fetches on this basis
``deleted/<basis>``                          `Deletion`: the recipient states that it deleted the rows
``count/<owner>/<name>/<requester>``         `Counts` of this requester
``total/<owner>/<name>``                     `Counts` of all requesters
===========================================  =======================================================

Refusals: removed-data, already-requested, bad-terms, version-outside, expired, not-latest,
unknown-data, own-data, bad-purpose, bad-words, too-many, unknown-agreement, agreement-withdrawn,
agreement-expired, agreement-not-signed, not-party, other-data, operation-outside, purpose-outside, unknown-request,
not-owner, not-requester, not-member, wrong-state, bad-reason, unknown-basis, not-recipient, not-granted, refused,
revoked, cancelled, unknown-version, already-sealed, not-due, not-fetchable, error-by-rule, not-fetched, not-ended,
already-reported, already-granted, column-outside.
"""

from node.base.types import Digest, OrgId
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.access.availability import close, reopen
from node.ledger.contracts.access.beneficiaries import beneficiary_refusal
from node.ledger.contracts.access.decisions import cancel, grant, grant_agreed, refuse, request, revoke
from node.ledger.contracts.access.deletions import Deletion, ReportDeletion, deletion, report_deletion
from node.ledger.contracts.access.delivery import fetch, seal
from node.ledger.contracts.access.permissions import (
    agreement_terms,
    basis,
    download_refusal,
    grant_refusal,
    grant_terms,
    owner_of,
    releases_rows,
    terms_of,
    unlimited_terms,
    why_not_served,
    why_not_usable,
)
from node.ledger.contracts.access.store import NAME
from node.ledger.contracts.access.terms import (
    ROW_OPERATIONS,
    TERMS_SINCE,
    GrantTerms,
    grantable,
    operation_names,
    unlisted_columns,
    widest_first,
)
from node.ledger.contracts.access.types import (
    OPEN_MAX,
    AccessEvent,
    Ask,
    AskSeveral,
    Availability,
    Basis,
    Cancel,
    Counts,
    Fetch,
    Fetched,
    Grant,
    GrantAgreed,
    GrantOnTerms,
    Refuse,
    Request,
    Revoke,
    Seal,
    Sealed,
    State,
)
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Call, Contract, Examples, Method


def _examples() -> Examples:
    yield Call("ada", "register", sharing.Register("x", Digest(bytes(32))), sharing.SHARING)
    ask = Ask("ada/x", "a", Operation.TRAIN, None, "")
    yield Call("bob", "request", ask)
    request_id = yield Call("cid", "request", ask)
    yield Call("ada", "grant", Grant(request_id))
    several = AskSeveral("ada/x", "a", Operation.DOWNLOAD, None, "", (Operation.COMPUTE,))
    several_id = yield Call("dot", "request-several", several)
    yield Call("ada", "grant-terms", GrantOnTerms(several_id, GrantTerms(several.operations, versions=(1,))))
    scope = agreements.Scope(recipients=(OrgId("bob"),))
    parties = (OrgId("ada"), OrgId("bob"))
    terms = agreements.Terms("t", parties, ("ada/x",), ("a",), (Operation.TRAIN,), 1 << 40, "", scope)
    agreement = yield Call("ada", "draft", terms, agreements.AGREEMENTS)
    agreed = GrantTerms(terms.operations, agreement=agreement, columns=("age",))
    yield Call("ada", "grant-agreed", GrantAgreed("ada/x", OrgId("bob"), "a", agreed))
    yield Call("ada", "close", Availability("ada/x", 1))
    yield Call("ada", "reopen", Availability("ada/x", 1))


ACCESS = Contract(
    NAME,
    {
        "request": Method(Ask, request),
        "grant": Method(Grant, grant),
        "request-several": Method(AskSeveral, request, since=TERMS_SINCE),
        "grant-terms": Method(GrantOnTerms, grant, since=TERMS_SINCE),
        "grant-agreed": Method(GrantAgreed, grant_agreed, since=agreements.RECIPIENTS_SINCE),
        "close": Method(Availability, close, since=TERMS_SINCE),
        "reopen": Method(Availability, reopen, since=TERMS_SINCE),
        "refuse": Method(Refuse, refuse),
        "revoke": Method(Revoke, revoke),
        "cancel": Method(Cancel, cancel),
        "seal": Method(Seal, seal),
        "fetch": Method(Fetch, fetch),
        "report-deletion": Method(ReportDeletion, report_deletion, since=6),
    },
    ids={"request": "request/"},
    examples=_examples,
)

__all__ = [
    "ACCESS",
    "NAME",
    "OPEN_MAX",
    "ROW_OPERATIONS",
    "TERMS_SINCE",
    "AccessEvent",
    "Ask",
    "AskSeveral",
    "Availability",
    "Basis",
    "Cancel",
    "Counts",
    "Deletion",
    "Fetch",
    "Fetched",
    "Grant",
    "GrantAgreed",
    "GrantOnTerms",
    "GrantTerms",
    "Refuse",
    "ReportDeletion",
    "Request",
    "Revoke",
    "Seal",
    "Sealed",
    "State",
    "agreement_terms",
    "basis",
    "beneficiary_refusal",
    "deletion",
    "download_refusal",
    "grant_refusal",
    "grant_terms",
    "grantable",
    "operation_names",
    "owner_of",
    "releases_rows",
    "terms_of",
    "unlimited_terms",
    "unlisted_columns",
    "why_not_served",
    "why_not_usable",
    "widest_first",
]
