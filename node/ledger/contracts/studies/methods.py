"""Contract methods to propose, approve, refuse and withdraw a study, and to ask a query."""

from dataclasses import replace

from node.base.codec import encode
from node.base.types import Digest
from node.ledger.contracts import training
from node.ledger.contracts.about import KEEP_UNTIL_SINCE, why_not_about, why_not_kept
from node.ledger.contracts.contract import BAD_PAYLOAD, Context, Rejected, is_text, require_reason
from node.ledger.contracts.studies.budgets import why_not_limit, why_not_paid, why_shared
from node.ledger.contracts.studies.store import (
    about_key,
    ancestors,
    approval_key,
    approvals,
    consents,
    consents_key,
    exact_owners,
    exact_owners_key,
    is_exact,
    levels_key,
    plan_key,
    private_key,
    private_study,
    repeats_key,
    study_key,
)
from node.ledger.contracts.studies.types import (
    ADDED_LEVELS_MAX,
    COLUMN_CHARACTERS_MAX,
    CONSENT_SINCE,
    INCOMPLETE_MAX,
    AddLevels,
    AllowWithout,
    Approval,
    Approve,
    Ask,
    AskPrivate,
    Consents,
    DescribedTerms,
    PrivateStudy,
    PrivateTerms,
    Refuse,
    Study,
    StudyEvent,
    StudyState,
    StudyTerms,
    Withdraw,
)
from node.ledger.contracts.studies.validation import (
    UNKNOWN_STUDY,
    is_names,
    why_not_amended,
    why_not_asked,
    why_not_open,
    why_not_terms,
    why_not_used,
)
from node.ledger.contracts.training.data_rights import CHARGED_MAX, PERMISSION_CHECK_STEPS, check_used
from node.ledger.contracts.training.queries import end_queries, open_query
from node.ledger.contracts.training.query_charges import QueryCost
from node.ledger.contracts.training.types import ROWS_MAX

RECORD_STEPS = 1_000
"""Steps charged for reading an earlier study or an approval."""
CHARGE_STEPS = 2_000
"""Steps charged for an owner's charge and its possible refund."""


def propose(context: Context, terms: StudyTerms) -> None:
    """Propose a study or an amendment. The proposer need not be an owner or an analyst."""
    id_, members = context.transaction, context.members.keys
    if context.org not in members:
        raise Rejected("not-member", "Only a member of the network can propose a study.")
    if refusal := why_not_terms(terms, members, time_ms=context.time_ms):
        raise Rejected(*refusal)
    context.frame.budget.spend(context.org, RECORD_STEPS * len(ancestors(context, terms)))
    if refusal := why_not_amended(context, terms, context.org, members):
        raise Rejected(*refusal)
    context.store(study_key(id_), Study(replace(terms, plan=b""), context.org, context.height, context.time_ms))
    context.put(plan_key(id_), terms.plan)
    context.enlist("all", id_.hex())
    for org in sorted({context.org, *terms.owners, *terms.analysts}):
        context.enlist(f"of-{org}", id_.hex())
    _emit(context, "proposed", id_, terms.name)


def propose_described(context: Context, call: DescribedTerms) -> None:
    """Propose a study or an amendment, with its investigator, contact, ethics reference and description."""
    if call.about.keep_until_ms is not None and context.protocol < KEEP_UNTIL_SINCE:
        # The receipt of earlier releases, which cannot decode the call.
        raise Rejected("bad-payload", BAD_PAYLOAD)
    if why := why_not_about(call.about) or why_not_kept(call.about, context.time_ms, call.terms.expires_ms):
        raise Rejected("bad-about", why)
    propose(context, call.terms)
    context.store(about_key(context.transaction), call.about)


def propose_private(context: Context, call: PrivateTerms) -> None:
    """Propose a private study, or an amendment that is one. What earlier versions spent counts against its limit."""
    if call.about is None:
        propose(context, call.terms)
    else:
        propose_described(context, DescribedTerms(call.terms, call.about))
    private = PrivateStudy(call.privacy, [context.transaction, *ancestors(context, call.terms)][-1])
    if refusal := why_not_limit(context, private):
        raise Rejected(*refusal)
    context.store(private_key(context.transaction), private)


def add_levels(context: Context, call: AddLevels) -> None:
    """Name the levels that an owner's approval will add. It replaces the owner's earlier call."""
    _load_unanswered(context, call.study)
    texts = (text for pair in call.levels for text in pair)
    if len(call.levels) > ADDED_LEVELS_MAX or not all(text and is_text(text, COLUMN_CHARACTERS_MAX) for text in texts):
        raise Rejected(
            "bad-levels", f"Add at most {ADDED_LEVELS_MAX} levels, each in one line. Amend the study instead."
        )
    context.store(levels_key(call.study, context.org), call)


def approve(context: Context, call: Approve) -> None:
    """Approve a study as an owner. The last approval activates it, and supersedes the studies that it amends."""
    record = _load_unanswered(context, call.study)
    if not 1 <= call.rows <= ROWS_MAX:
        raise Rejected("bad-rows", f"Approve with a data set of 1 to {ROWS_MAX} rows.")
    if not is_names(call.incomplete, INCOMPLETE_MAX, COLUMN_CHARACTERS_MAX):
        raise Rejected(
            "bad-incomplete", f"List at most {INCOMPLETE_MAX} incomplete columns, each once, in ascending order."
        )
    purpose, private = record.terms.purpose, private_study(context, call.study)
    check_used(context, call.used, purpose, record.terms.beneficiaries)
    limit = None if private is None else private.privacy
    if refusal := why_not_used(context.ledger, call.used, context.org, purpose, limit, time_ms=context.time_ms):
        raise Rejected(*refusal)
    if private is not None:
        _check_private_approval(context, call, record, private)
    approval = Approval(context.org, call.data, call.rows, call.used, call.incomplete)
    context.store(approval_key(call.study, context.org), approval)
    record = replace(record, approved=tuple(sorted((*record.approved, context.org))))
    _emit(context, "approved", call.study, context.org)
    if record.approved == record.terms.owners:
        record = replace(record, state=StudyState.ACTIVE)
        _emit(context, "active", call.study, record.terms.name)
        _supersede(context, call.study, record.terms)
        if context.protocol >= CONSENT_SINCE and is_exact(context.get(plan_key(call.study)) or b""):
            _record_exact_owners(context, call.study, record.terms)
    context.store(study_key(call.study), record)


def _check_private_approval(context: Context, call: Approve, record: Study, private: PrivateStudy) -> None:
    if call.incomplete:
        raise Rejected("bad-incomplete", "The approval of a private study lists no incomplete columns.")
    context.frame.budget.spend(context.org, RECORD_STEPS * len(record.approved))
    # An earlier version may have spent more since this one was proposed.
    if refusal := why_shared(call.used, approvals(context, call.study, record)) or why_not_limit(context, private):
        raise Rejected(*refusal)


def _supersede(context: Context, successor: Digest, terms: StudyTerms) -> None:
    """Replace all earlier studies: an amendment may correct another that was never approved."""
    earlier = ancestors(context, terms)
    context.frame.budget.spend(context.org, RECORD_STEPS * len(earlier))
    for id_, record in earlier.items():
        if record.is_open:
            superseded = replace(record, state=StudyState.SUPERSEDED, successor=successor)
            _end(context, id_, superseded, f"amended by study {successor.hex()[:8]}")
        elif record.successor is None:
            context.store(study_key(id_), replace(record, successor=successor))


def _record_exact_owners(context: Context, id_: Digest, terms: StudyTerms) -> None:
    """They may be left out after the queries of this version and earlier ones, but not after a later guarded one's."""
    versions = [id_, *ancestors(context, terms)]
    context.frame.budget.spend(context.org, RECORD_STEPS * len(versions))
    for version in versions:
        owners = sorted({*exact_owners(context, version), *terms.owners})
        context.store(exact_owners_key(version), Consents(tuple(owners)))


def refuse(context: Context, call: Refuse) -> None:
    """Refuse a proposed study as an owner, which ends it."""
    record = _load_unanswered(context, call.study)
    require_reason(call.why)
    refused = replace(record, state=StudyState.REFUSED, ended_by=context.org)
    _end(context, call.study, refused, f"{context.org} refused: {call.why}".removesuffix(": "))


def withdraw(context: Context, call: Withdraw) -> None:
    """End a study as an owner or its proposer.

    The other owners never continue by themselves: the same query with and without an owner would reveal its sums.
    """
    record = _load(context, call.study)
    if context.org not in (record.proposer, *record.terms.owners):
        raise Rejected("not-owner", f"Only a data owner or {record.proposer}, who proposed it, can end this study.")
    # An expired study may still have open queries.
    if not record.is_open and (refusal := why_not_open(call.study, record, time_ms=context.time_ms)):
        raise Rejected(*refusal)
    require_reason(call.why)
    withdrawn = replace(record, state=StudyState.WITHDRAWN, ended_by=context.org)
    _end(context, call.study, withdrawn, f"{context.org} withdrew: {call.why}".removesuffix(": "))


def allow_without(context: Context, call: AllowWithout) -> None:
    """Consent, as an owner, to queries on the other owners' tables alone. The study may have ended."""
    record = _load(context, call.study)
    if context.org not in record.terms.owners:
        raise Rejected("not-owner", "Only a data owner of the study can allow queries without it.")
    earlier = ancestors(context, record.terms)
    context.frame.budget.spend(context.org, RECORD_STEPS * len(earlier))
    origin = [call.study, *earlier][-1]
    context.store(consents_key(origin), Consents(tuple(sorted({*consents(context, origin), context.org}))))
    _emit(context, "allowed-without", call.study, context.org)


def ask(context: Context, call: Ask) -> None:
    """Propose a query over all owners as an analyst. It counts against the quota, whatever becomes of it."""
    record = _load(context, call.study)
    approved = approvals(context, call.study, record)
    checked = min(sum(len(approval.used) for approval in approved), CHARGED_MAX)
    context.frame.budget.spend(context.org, RECORD_STEPS * len(approved) + PERMISSION_CHECK_STEPS * checked)
    if refusal := why_not_asked(context, call.study, context.org, context.members.keys, time_ms=context.time_ms):
        raise Rejected(*refusal)
    orgs, cost = record.terms.owners, _query_cost(context, call, approved)
    open_query(
        context.acting_on(training.CONTRACT),
        call.study,
        training.JobTerms(call.name, record.terms.purpose, orgs, call.rounds, len(orgs), call.recipe),
        tuple(training.Approval(owner.org, owner.data, owner.rows, owner.used) for owner in approved),
        cost,
    )
    context.store(study_key(call.study), replace(record, asked=record.asked + 1))
    context.enlist(f"queries-{call.study.hex()}", context.transaction.hex())
    _emit(context, "asked", call.study, call.name)


def _query_cost(context: Context, call: Ask, approved: tuple[Approval, ...]) -> QueryCost | None:
    """Count a private query as asked, and return what it is charged; None for other studies. Raises `Rejected`."""
    private = private_study(context, call.study)
    if private is None:
        if isinstance(call, AskPrivate):
            raise Rejected("not-private", "Only the queries of a private study have a cost.")
        return None
    if not isinstance(call, AskPrivate):
        raise Rejected("bad-cost", "A query of a private study needs a cost. Ask it with a newer release of `lepton`.")
    key = repeats_key(call.study, context.org, call.recipe)
    if call.repeats != (context.load(int, key) or 0):
        raise Rejected(
            "asked-before", "The same query was asked in the meantime. Run the command again to get its result."
        )
    context.store(key, call.repeats + 1)
    context.frame.budget.spend(context.org, CHARGE_STEPS * len(approved))
    if refusal := why_not_paid(context, private, approved, call.cost):
        raise Rejected(*refusal)
    return QueryCost(private.origin, call.cost, private.privacy.unit)


def _end(context: Context, id_: Digest, record: Study, reason: str) -> None:
    context.store(study_key(id_), replace(record, reason=reason))
    _emit(context, record.state.name.lower(), id_, reason)
    end_queries(context.acting_on(training.CONTRACT), id_, record.terms.analysts, f"its study ended ({reason})")


def _load(context: Context, id_: Digest) -> Study:
    record = context.load(Study, study_key(id_))
    if record is None:
        raise Rejected(*UNKNOWN_STUDY)
    return record


def _load_unanswered(context: Context, id_: Digest) -> Study:
    """A study that is waiting for the caller's approval. Raises `Rejected`."""
    record = _load(context, id_)
    if context.org not in record.terms.owners:
        raise Rejected("not-owner", "Only the study's data owners approve or refuse it. An analyst has nothing to do.")
    if refusal := why_not_open(id_, record, time_ms=context.time_ms):
        raise Rejected(*refusal)
    if context.org in record.approved:
        raise Rejected("already", "You have approved this study. To change your data, amend it; to end it, withdraw.")
    return record


def _emit(context: Context, name: str, id_: Digest, detail: str) -> None:
    context.emit(name, encode(StudyEvent(id_, detail)))
