"""Validates requests and the terms of grants. Members run the same checks before they submit either."""

from collections.abc import Iterator, Sequence

from node.base.codec import decode
from node.base.types import Digest, OrgId, data_owner, is_org_id
from node.ledger.contracts import agreements, sharing
from node.ledger.contracts.access import store
from node.ledger.contracts.access.permissions import agreement_terms, refusal_of_agreement
from node.ledger.contracts.access.terms import (
    BENEFICIARIES_MAX,
    TERMS_SINCE,
    VERSIONS_MAX,
    GrantTerms,
    grantable,
    operation_names,
    widest_first,
)
from node.ledger.contracts.access.types import OPEN_MAX, WORDS_CHARACTERS_MAX, Ask, GrantAgreed, Request, State
from node.ledger.contracts.agreements import PURPOSE_CHARACTERS_MAX, Operation
from node.ledger.contracts.contract import Context, Refusal, Rejected, View, is_text
from node.ledger.state import Readable


def validate_request(context: Context, call: Ask) -> None:
    """Raise `Rejected` for an invalid request, so that owners only see valid ones."""
    data_set = sharing.data_set(context.other(sharing.NAME), call.data)
    if data_set is None:
        raise Rejected("unknown-data", "No data set is registered under this name; its form is owner/name.")
    if data_set.owner == context.org:
        raise Rejected("own-data", "The data set is your own; you need to ask nobody.")
    if store.is_removed(context, call.data):
        raise Rejected("removed-data", "The owner has removed this data set. Ask again once it has a new version.")
    if not call.purpose or not is_text(call.purpose, PURPOSE_CHARACTERS_MAX):
        raise Rejected("bad-purpose", f"Give the purpose in one line of 1 to {PURPOSE_CHARACTERS_MAX} characters.")
    if not is_text(call.words, WORDS_CHARACTERS_MAX, lines=True):
        raise Rejected("bad-words", f"Words to the owner have at most {WORDS_CHARACTERS_MAX} characters.")
    _check_operations(call.operations)
    _check_agreement(context.ledger, call.agreement, context.org, call, call.operations, context.time_ms)
    if store.open_count(context, call.data, context.org) >= OPEN_MAX:
        raise Rejected("too-many", f"You have {OPEN_MAX} open requests for this data set; cancel one first.")


def require_new(context: Context, call: Ask) -> None:
    """Raise `Rejected` if the same request already waits for the owner."""
    if context.protocol < TERMS_SINCE:
        return
    for id_ in same_requests(context.ledger, context.org, call, State.WAITING):
        raise Rejected("already-requested", f"The same request already waits for the owner: {id_.hex()[:8]}.")


def same_requests(ledger: Readable, org: OrgId, call: Ask, state: State) -> list[Digest]:
    """A member's open requests in this state that differ from the call at most in their message."""
    entries = View(ledger, store.NAME)
    same = []
    for id_ in store.open_requests(entries, f"{call.data}/{org}"):
        record = store.request(entries, id_)
        if record is None or (record.state, record.purpose, record.agreement) != (state, call.purpose, call.agreement):
            continue
        if store.asked_operations(entries, id_, record) == call.operations:
            same.append(id_)
    return same


def validate_terms(ledger: Readable, id_: Digest, record: Request, terms: GrantTerms, *, time_ms: int) -> None:
    """Raise `Rejected` unless a person can grant the request on these terms."""
    _check_operations(terms.operations)
    allowed = grantable(store.asked_operations(View(ledger, store.NAME), id_, record), None)
    if not set(terms.operations) <= set(allowed):
        raise Rejected("bad-terms", f"This request can be granted only for: {', '.join(operation_names(allowed))}.")
    if terms.ruled is not None:
        raise Rejected("bad-terms", "Only an access rule's grant can name the versions that a rule has allowed.")
    if terms.columns is not None:
        raise Rejected("bad-terms", "Only a grant without a request can list columns.")
    if terms.ends_ms is not None and not time_ms < terms.ends_ms <= time_ms + agreements.TERM_MS_MAX:
        raise Rejected("bad-terms", "The grant's end must be in the future, and at most 100 years away.")
    if terms.versions is not None:
        _check_versions(ledger, record.data, terms.versions)
    if terms.beneficiaries is not None:
        _check_beneficiaries(record, terms.beneficiaries)
    _check_agreement(ledger, terms.agreement, record.requester, record, terms.operations, time_ms)
    if (agreement := agreement_terms(ledger, terms.agreement)) is None:
        return
    limited = terms.within(agreement, record.data)
    for version in terms.versions or ():
        if not limited.covers(version):
            raise Rejected("version-outside", f"The agreement does not cover version {version}.")
    if outsiders := limited.outsiders(terms.beneficiaries or ()):
        raise Rejected("bad-terms", f"The agreement does not let {outsiders[0]} benefit.")


def validate_agreed(context: Context, call: GrantAgreed) -> None:
    """Raise `Rejected` unless the agreement lists this grant. It may still lack signatures, which each use checks."""
    sharing.require_own(context.other(sharing.NAME), call.data, context.org)
    if call.recipient == context.org:
        raise Rejected("own-data", "The owner needs no grant.")
    if call.recipient not in context.members.keys:
        raise Rejected("not-member", "The recipient is no longer a member of this network.")
    terms = call.granted
    refusal = refusal_of_agreement(context.ledger, terms.agreement, time_ms=context.time_ms)
    if refusal is not None and refusal.code != "agreement-not-signed":
        raise Rejected(*refusal)
    agreement = agreement_terms(context.ledger, terms.agreement)
    if agreement is None or agreement.recipients is None:
        raise Rejected("bad-terms", "Only an agreement that names its recipients can grant without a request.")
    if refusal := why_not_covered(agreement, call.recipient, call.data, call.purpose, terms.operations):
        raise Rejected(*refusal)
    _check_operations(terms.operations)
    columns = terms.columns or ()
    are_names_valid = all(is_text(name, sharing.COLUMN_CHARACTERS_MAX, lines=True) for name in columns)
    if not (0 < len(columns) <= sharing.COLUMNS_MAX and are_names_valid):
        raise Rejected("bad-terms", f"A grant without a request must list 1 to {sharing.COLUMNS_MAX} columns.")
    if terms != GrantTerms(terms.operations, agreement=terms.agreement, columns=columns):
        raise Rejected("bad-terms", "A grant without a request takes its other limits from the agreement.")
    if is_granted(context.ledger, call):
        raise Rejected("already-granted", "The recipient already has this grant.")
    if store.open_count(context, call.data, call.recipient) >= OPEN_MAX:
        raise Rejected("too-many", f"The recipient has {OPEN_MAX} open requests for this data set; end one first.")


def is_granted(ledger: Readable, call: GrantAgreed) -> bool:
    """Whether the recipient has an open grant with the same purpose and terms."""
    entries = View(ledger, store.NAME)
    for id_ in store.open_requests(entries, f"{call.data}/{call.recipient}"):
        record = store.request(entries, id_)
        if record is None or record.purpose != call.purpose:
            continue
        if store.stated_terms(entries, id_, record) == call.granted:
            return True
    return False


def why_not_covered(
    agreement: agreements.Terms, org: OrgId, data: str, purpose: str, operations: Sequence[Operation]
) -> Refusal | None:
    """Why an agreement does not cover this use by a member; None if it does."""
    if org not in agreement.parties:
        return Refusal("not-party", "You are no party of this agreement.")
    if agreement.recipients is not None and org not in agreement.recipients:
        return Refusal("not-recipient", f"The agreement gives access only to: {', '.join(agreement.recipients)}.")
    if data not in agreement.data:
        return Refusal("other-data", "The agreement does not name this data set.")
    if not set(operations) <= set(agreement.operations):
        allowed = ", ".join(operation_names(agreement.operations))
        return Refusal("operation-outside", f"The agreement allows only: {allowed}.")
    if purpose not in agreement.purposes:
        return Refusal("purpose-outside", "The agreement does not name this purpose; use its own words.")
    return None


def covering_agreement(
    ledger: Readable, org: OrgId, data: str, purpose: str, operations: Sequence[Operation], *, time_ms: int
) -> Digest | None:
    """Of the agreements in force that cover a use, the one that ends last. Too costly for a contract: it reads all."""
    covering = []
    for id_, record in all_agreements(ledger):
        if agreements.why_not_in_force(record, time_ms=time_ms) is not None:
            continue
        if why_not_covered(record.terms, org, data, purpose, operations) is None:
            covering.append((record.terms.expires_ms, id_))
    if not covering:
        return None
    _, last = max(covering)
    return last


def all_agreements(ledger: Readable) -> Iterator[tuple[Digest, agreements.Agreement]]:
    """All agreements with their ids, in any state."""
    for key, value in View(ledger, agreements.NAME).scan("agreement/"):
        yield Digest(bytes.fromhex(key.removeprefix("agreement/"))), decode(agreements.Agreement, value)


def _check_agreement(
    ledger: Readable, id_: Digest | None, org: OrgId, use: Ask | Request, operations: Sequence[Operation], time_ms: int
) -> None:
    if refusal := refusal_of_agreement(ledger, id_, time_ms=time_ms):
        raise Rejected(*refusal)
    agreement = agreement_terms(ledger, id_)
    if agreement is not None and (refusal := why_not_covered(agreement, org, use.data, use.purpose, operations)):
        raise Rejected(*refusal)


def _check_operations(operations: tuple[Operation, ...]) -> None:
    if not operations or operations != widest_first(operations):
        order = ", ".join(operation_names(widest_first(Operation)))
        raise Rejected("bad-terms", f"Name at least one operation, each once, in this order: {order}.")


def _check_versions(ledger: Readable, data: str, versions: tuple[int, ...]) -> None:
    if not 0 < len(versions) <= VERSIONS_MAX or list(versions) != sorted(set(versions)):
        raise Rejected("bad-terms", f"Name 1 to {VERSIONS_MAX} versions, each once, in ascending order.")
    newest = sharing.data_set(View(ledger, sharing.NAME), data)
    latest = 0 if newest is None else newest.number
    for version in versions:
        if not 1 <= version <= latest:
            raise Rejected("bad-terms", f"The data set has no version {version}. Its latest version is {latest}.")


def _check_beneficiaries(record: Request, orgs: tuple[OrgId, ...]) -> None:
    if len(orgs) > BENEFICIARIES_MAX or list(orgs) != sorted(set(orgs)):
        raise Rejected("bad-terms", f"Name at most {BENEFICIARIES_MAX} beneficiaries, each once, in ascending order.")
    if record.requester not in orgs or data_owner(record.data) not in orgs:
        raise Rejected("bad-terms", "The beneficiaries must include the owner and the requester.")
    if not all(map(is_org_id, orgs)):
        raise Rejected("bad-terms", "Every beneficiary must be a valid organisation name.")
