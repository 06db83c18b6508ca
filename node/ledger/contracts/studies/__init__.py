"""Studies: statistical analysis plans that each data owner approves once, and in which analysts then ask queries.

A query is an exact job of the `training` contract. Its participants are always all owners, because the same query with
and without an owner would reveal that owner's sums. So a withdrawal ends the study, and the others continue only by
approving an amendment, which needs that owner's consent once there were queries. The analyst only proposes the query:
a participant sees every total, and can falsify counts.

==============================  ====================================================
key                             value
==============================  ====================================================
``study/<id>``                  `Study`: terms, state, who approved, queries so far
``plan/<id>``                   the plan's bytes
``about/<id>``                  `About`, if the proposal has one
``private/<id>``                `PrivateStudy`, if it is one: see `budgets`
``repeats/<id>/<org>/<hash>``   how often an analyst has asked a private recipe
``approval/<id>/<org>``         `Approval`
``consents/<id>``               `Consents`, under the id of the first version
``refreshed/<id>``              `Refreshed`, if the version is a refresh
``deferral/<id>/<org>``         `Defer`
``listed/all/...``              studies, newest first: `Context.enlist`
``listed/of-<org>/...``         studies with this proposer, owner or analyst
``listed/queries-<id>/...``     a study's queries
==============================  ====================================================

Refusals: already, asked-before, bad-about, bad-analysts, bad-cost, bad-expiry, bad-incomplete, bad-kinds, bad-limit,
bad-name, bad-owners, bad-plan, bad-purpose, bad-quota, bad-reason, bad-recipe, bad-rounds, bad-rows, bad-unit,
bad-used, below-spent, ended, expired, has-budget, key-withheld, no-basis, no-budget, no-consent, not-analyst,
not-approved, not-member, not-owner, not-participant, not-private, not-usable, other-unit, over-budget, over-limit,
owner-left, owner-omitted, purpose-outside, quota-spent, same-data, spent-in-other-unit, superseded,
too-many-amendments, too-many-queries, unknown-data, unknown-study. Of refreshes: bad-levels, not-awaited.
"""

from dataclasses import replace

from node.base.types import ZERO_DIGEST, OrgId, PublicKey, Signature
from node.ledger.contracts import privacy, sharing, training
from node.ledger.contracts.about import ABOUT_SINCE, About
from node.ledger.contracts.agreements import TERM_MS_MAX
from node.ledger.contracts.contract import Call, Contract, Examples, Method
from node.ledger.contracts.studies.budgets import remaining, why_shared
from node.ledger.contracts.studies.methods import (
    add_levels,
    allow_without,
    approve,
    ask,
    propose,
    propose_described,
    propose_private,
    refuse,
    withdraw,
)
from node.ledger.contracts.studies.refreshes import Defer, Refresh, defer, refresh
from node.ledger.contracts.studies.store import (
    CONTRACT,
    StudyView,
    changed_studies,
    newest_studies,
    queries,
    studies_of,
    study,
)
from node.ledger.contracts.studies.types import (
    CONSENT_SINCE,
    PLAN_BYTES_MAX,
    QUOTA_MAX,
    REFRESH_SINCE,
    STUDIES_SINCE,
    AddLevels,
    AllowWithout,
    Approval,
    Approve,
    Ask,
    AskPrivate,
    DescribedTerms,
    PrivacyLimit,
    PrivateTerms,
    Refuse,
    StudyEvent,
    StudyState,
    StudyTerms,
    Withdraw,
)
from node.ledger.contracts.studies.validation import (
    consent_needed,
    why_not_amended,
    why_not_asked,
    why_not_terms,
    why_not_used,
)
from node.ledger.contracts.training.query_charges import PRIVATE_QUERIES_SINCE
from node.ledger.contracts.training.types import EXPONENT_MIN


def _examples() -> Examples:
    owners = tuple(map(OrgId, ("ada", "bob")))
    terms = StudyTerms("heart", "a", owners, (OrgId("cid"),), ("count",), 10, TERM_MS_MAX, b"{}")
    id_ = yield Call("cid", "propose", terms)
    for org in owners:
        yield Call(org, "approve", Approve(id_, ZERO_DIGEST, 10, (), ("age",)))
    query = yield Call("cid", "ask", Ask(id_, "count", 2, b"{}"))
    key = PublicKey(bytes([9]) + bytes(31))
    signed = training.ApproveSigned(training.Approve(query, ZERO_DIGEST, 10), key, Signature(bytes(64)))
    yield Call("ada", "approve-signed", signed, training.TRAINING)
    yield Call("cid", "end-query", training.EndQuery(query), training.TRAINING)
    withheld = yield Call("cid", "ask", Ask(id_, "count", 2, b"{}"))
    for method, payload in (
        ("approve-signed", replace(signed, approve=replace(signed.approve, job=withheld))),
        ("commit", training.Commit(withheld, 0, ZERO_DIGEST, EXPONENT_MIN, 0)),
        ("prepared", training.Prepared(withheld, 0, withheld, withheld, 2)),
    ):
        for org in owners:
            yield Call(org, method, payload, training.TRAINING)
    last = training.Checkpoint(withheld, 1, withheld, 1, withheld, True)
    yield Call("ada", "checkpoint-withheld", last, training.TRAINING)
    refreshed = yield Call("cid", "refresh", Refresh(id_))
    yield Call("ada", "defer", Defer(refreshed))
    refused = yield Call("ada", "propose", replace(terms, amends=id_))
    yield Call("bob", "refuse", Refuse(refused, "no"))
    amendment = yield Call("ada", "propose", replace(terms, amends=refused))
    yield Call("ada", "approve", Approve(amendment, ZERO_DIGEST, 10))
    ended = yield Call("dot", "propose", terms)
    yield Call("ada", "withdraw", Withdraw(ended, ""))
    yield Call("ada", "allow-without", AllowWithout(ended))
    described = yield Call("dot", "propose-described", DescribedTerms(terms, About("office", description="a\nb")))
    yield Call("ada", "add-levels", AddLevels(described, (("stage", "IV"),)))
    private = yield Call("cid", "propose-private", PrivateTerms(terms, PrivacyLimit(1_000, None)))
    for org in owners:
        used = training.Used(f"{org}/registry", 1, None)
        yield Call(org, "register", sharing.Register("registry", ZERO_DIGEST), sharing.SHARING)
        yield Call(org, "set-budget", privacy.SetBudget(used.data, 2_000, "1e-05"), privacy.PRIVACY)
        yield Call(org, "approve", Approve(private, ZERO_DIGEST, 10, (used,)))
    refunded = yield Call("cid", "ask-private", AskPrivate(private, "count", 1, b"{}", 600))
    yield Call("cid", "end-query", training.EndQuery(refunded), training.TRAINING)
    yield Call("cid", "ask-private", AskPrivate(private, "count", 1, b"{}", 600, repeats=1))
    yield Call(
        "ada", "propose-private", PrivateTerms(replace(terms, amends=private), PrivacyLimit(600, None), About("x"))
    )


STUDIES = Contract(
    CONTRACT,
    {
        "propose": Method(StudyTerms, propose, since=STUDIES_SINCE),
        "propose-described": Method(DescribedTerms, propose_described, since=ABOUT_SINCE),
        "propose-private": Method(PrivateTerms, propose_private, since=PRIVATE_QUERIES_SINCE),
        "approve": Method(Approve, approve, since=STUDIES_SINCE),
        "add-levels": Method(AddLevels, add_levels, since=CONSENT_SINCE),
        "refresh": Method(Refresh, refresh, since=REFRESH_SINCE),
        "defer": Method(Defer, defer, since=REFRESH_SINCE),
        "refuse": Method(Refuse, refuse, since=STUDIES_SINCE),
        "withdraw": Method(Withdraw, withdraw, since=STUDIES_SINCE),
        "allow-without": Method(AllowWithout, allow_without, since=CONSENT_SINCE),
        Ask.method: Method(Ask, ask, since=STUDIES_SINCE),
        AskPrivate.method: Method(AskPrivate, ask, since=PRIVATE_QUERIES_SINCE),
    },
    ids={"study": "study/"},
    examples=_examples,
)

__all__ = [
    "CONSENT_SINCE",
    "CONTRACT",
    "PLAN_BYTES_MAX",
    "QUOTA_MAX",
    "REFRESH_SINCE",
    "STUDIES",
    "STUDIES_SINCE",
    "AddLevels",
    "AllowWithout",
    "Approval",
    "Approve",
    "Ask",
    "AskPrivate",
    "Defer",
    "DescribedTerms",
    "PrivacyLimit",
    "PrivateTerms",
    "Refresh",
    "Refuse",
    "StudyEvent",
    "StudyState",
    "StudyTerms",
    "StudyView",
    "Withdraw",
    "changed_studies",
    "consent_needed",
    "newest_studies",
    "queries",
    "remaining",
    "studies_of",
    "study",
    "why_not_amended",
    "why_not_asked",
    "why_not_terms",
    "why_not_used",
    "why_shared",
]
