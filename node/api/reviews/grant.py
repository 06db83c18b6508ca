"""Works out a request, and the terms of a grant, from this member's ledger. Functions block."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from node.api.arguments import parse_operation, parse_org, parse_until
from node.api.datasets.availability import is_removed
from node.api.errors import InvalidArgument
from node.api.oversight.stopping import shown_to
from node.api.session import Question, Session
from node.app.consent.entries.agreement_limit import AgreementLimit
from node.app.consent.entries.contents import version_contents
from node.app.consent.entries.grant_terms import requested_terms
from node.app.consent.entries.sharing_review import agreement_findings, grant_review
from node.app.consent.entries.shown import Shown, id_in
from node.app.text.grant_text import OUTSIDE_AGREEMENT, WHOLE_FILE, grant_effect, terms_document, versions_text
from node.app.text.timestamps import iso
from node.base.messages import Message
from node.base.types import ZERO_DIGEST, Digest, OrgId
from node.edge.rpc import Outcome
from node.edge.rpc.data_shapes import GrantReview, Request, ReviewedVersion
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.access.permissions import refusal_of_agreement
from node.ledger.contracts.access.validation import covering_agreement, same_requests, validate_terms
from node.ledger.contracts.agreements import Operation
from node.ledger.contracts.contract import Rejected, view
from node.ledger.messages import refusal_message
from node.ledger.state import Readable
from node.ledger.system import head, later_ms


@dataclass(frozen=True, slots=True)
class GrantOptions:
    """The arguments of `Requests.grant`."""

    versions: Sequence[int]
    operations: Sequence[str]
    until: str
    beneficiaries: Sequence[str]
    outside_agreement: bool


def bound_request(session: Session, call: access.Ask) -> access.Ask:
    """The request with the agreement that covers it, unless it names one."""
    with shown_to(session) as shown:
        state = shown.state
        if call.agreement is not None:
            return call
        agreement = covering_agreement(state, shown.org, call.data, call.purpose, call.operations, time_ms=_now(state))
    return replace(call, agreement=agreement)


def request_warnings(session: Session, call: access.Ask) -> list[str]:
    """What the requester should know before it sends the result of `bound_request`."""
    if call.agreement is not None:
        return []
    with shown_to(session) as shown:
        reason = AgreementLimit(shown).explanation(call.data, shown.org, _now(shown.state))
    if reason is None:
        return []
    return [
        Message.finding(
            "request-outside-agreement",
            "{reason} Otherwise, no rule can grant this request, but a person at the owner can make an exception.",
            reason=reason,
        )
    ]


def exception_warnings(shown: Shown, data: str, org: OrgId, *, outside_agreement: bool) -> list[str]:
    """For a person's grant without an agreement. Raises `InvalidArgument` if that needs an exception, and has none."""
    reason = AgreementLimit(shown).explanation(data, org, _now(shown.state))
    if reason is None:
        return []
    if outside_agreement:
        return [OUTSIDE_AGREEMENT]
    raise InvalidArgument(
        Message.error(
            "exception-needed",
            "{reason} To grant without any agreement's limits and end, pass {--outside-agreement}",
            reason=reason,
        )
    )


def earlier_request(session: Session, call: access.Ask) -> Outcome | None:
    """The same request, if that waits, or is granted in full for the latest version."""
    with shown_to(session) as shown:
        state = shown.state
        if access.store.is_removed(view(state, access.NAME), call.data):
            return None
        if refusal_of_agreement(state, call.agreement, time_ms=_now(state)):
            return None
        waiting = same_requests(state, shown.org, call, access.State.WAITING)
        granted = same_requests(state, shown.org, call, access.State.GRANTED)
        same = [*waiting, *(id_ for id_ in granted if _is_granted_in_full(shown, id_, call))]
        if not same:
            return None
        note = Message.of(
            "You have already made this request, so nothing was sent. To cancel it, run: {lepton data cancel} {id}",
            id=same[0].hex()[:8],
        )
        return Outcome(same[0], True, head(state).height, True, "", "", (note,))


def review_grant(session: Session, request: Request, options: GrantOptions) -> tuple[GrantReview, access.Grant]:
    """What the grant would allow, and the call that makes it. Raises `InvalidArgument`."""
    with shown_to(session) as shown:
        state = shown.state
        basis = access.basis(state, id_in(request["id"]))
        if basis is None:
            raise InvalidArgument(Message.of("cannot read the request from this member's ledger; run: {lepton doctor}"))
        if is_removed(session, basis.data):
            raise InvalidArgument(
                Message.of("you have removed {data}; add a version first, or refuse the request", data=basis.data)
            )
        terms = _chosen_terms(state, basis, options)
        warnings: list[str] = []
        if terms.agreement is None:
            outside = options.outside_agreement
            warnings = exception_warnings(shown, basis.data, basis.recipient, outside_agreement=outside)
        call = access.Grant(basis.id)
        if options.outside_agreement or terms != access.unlimited_terms(basis) or len(request["operations"]) > 1:
            call = access.GrantOnTerms(basis.id, terms)
            if reason := _why_not_grantable(state, call):
                raise InvalidArgument(reason)
        reviewed = grant_review(shown, basis, terms)
        if (agreement := access.agreement_terms(state, terms.agreement)) is not None:
            terms = terms.within(agreement, basis.data)
        warnings += reviewed.findings
        versions = _stored_versions(shown, basis.data, terms)
    if missing := set(options.versions).difference(version["version"] for version in versions):
        raise InvalidArgument(
            Message.of(
                "version {number} of {data} is not in your vault; choose another", number=min(missing), data=basis.data
            )
        )
    document = terms_document(replace(terms, columns=reviewed.scope.columns))
    effect = grant_effect(basis.recipient, document)
    return {"request": request, "terms": document, "versions": versions, "effect": effect, "warnings": warnings}, call


def review_authorization(session: Session, call: sharing.Authorize, *, outside_agreement: bool) -> Question:
    """What the approver of an authorization reads. Raises `InvalidArgument`."""
    basis = access.Basis(ZERO_DIGEST, call.data, call.recipient, None, "", None)
    terms = access.unlimited_terms(basis)
    with shown_to(session) as shown:
        warnings = exception_warnings(shown, call.data, call.recipient, outside_agreement=outside_agreement)
        reviewed = grant_review(shown, basis, terms)
    versions = versions_text(terms_document(replace(terms, columns=reviewed.scope.columns)))
    effect = Message.of(
        "This shares the raw data for any use: {org} can fetch {versions}.", org=call.recipient, versions=versions
    )
    rows = (("data", call.data), ("authorised organisation", call.recipient), ("effect", effect))
    return Question(rows, notes=(*warnings, *reviewed.findings, WHOLE_FILE), parties=(call.recipient,))


def signature_findings(session: Session, terms: agreements.Terms | Digest) -> tuple[str, ...]:
    """What stops this member's signature of a draft, or of the agreement with this id."""
    with shown_to(session) as shown:
        signed = terms if isinstance(terms, agreements.Terms) else access.agreement_terms(shown.state, terms)
        return () if signed is None else tuple(agreement_findings(shown, signed))


def require_unchanged(data: str, before: object, after: object) -> None:
    """A version or an agreement may have come while a question was open. Raises `InvalidArgument`."""
    if before != after:
        raise InvalidArgument(
            Message.of(
                "nothing was granted, because {data} has changed while you read the review; repeat it", data=data
            )
        )


def parse_operations(names: str | Sequence[str]) -> tuple[Operation, ...]:
    """One operation or several, widest first. Raises `InvalidArgument`."""
    return access.widest_first(map(parse_operation, _listed(names)))


def _chosen_terms(state: Readable, basis: access.Basis, options: GrantOptions) -> access.GrantTerms:
    terms = requested_terms(state, basis, _now(state))
    if options.operations:
        terms = replace(terms, operations=parse_operations(options.operations))
    if options.outside_agreement:
        terms = replace(terms, agreement=None)
    elif terms.agreement is None or refusal_of_agreement(state, terms.agreement, time_ms=_now(state)):
        # The owner may grant less than was requested, and a new agreement may have replaced the request's.
        use = (basis.recipient, basis.data, basis.purpose)
        terms = replace(terms, agreement=covering_agreement(state, *use, terms.operations, time_ms=_now(state)))
    if not options.operations:
        agreement = access.agreement_terms(state, terms.agreement)
        terms = replace(terms, operations=access.grantable(terms.operations, agreement))
    if options.versions:
        terms = replace(terms, versions=parse_versions(options.versions))
    if options.until:
        terms = replace(terms, ends_ms=parse_until(options.until))
    if options.beneficiaries:
        named = map(parse_org, _listed(options.beneficiaries))
        terms = replace(terms, beneficiaries=tuple(sorted({access.owner_of(basis), basis.recipient, *named})))
    return terms


def parse_versions(versions: Sequence[int]) -> tuple[int, ...]:
    """Ascending, and each once. Raises `InvalidArgument`."""
    if not isinstance(versions, Sequence) or any(type(number) is not int for number in versions):
        raise InvalidArgument(f"give the versions as a list of whole numbers, such as [2], not {versions!r}")
    return tuple(sorted(set(versions)))


def _stored_versions(shown: Shown, data: str, terms: access.GrantTerms) -> list[ReviewedVersion]:
    """Labels and columns come from the vault, so that the owner sees what each of the ledger's numbers stands for."""
    records = shown.registered(data)
    return [
        {
            "version": version.number,
            "label": records[version.number].label,
            "registered": iso(version.registered_ms),
            "columns": list(version_contents(records[version.number])),
            "covered": terms.covers(version.number),
        }
        for version in sharing.versions(view(shown.state, sharing.NAME), data)
        if version.number in records
    ]


def _is_granted_in_full(shown: Shown, id_: Digest, call: access.Ask) -> bool:
    basis = access.basis(shown.state, id_)
    newest = sharing.data_set(view(shown.state, sharing.NAME), call.data)
    if basis is None or newest is None or access.grant_refusal(shown.state, id_, time_ms=_now(shown.state)):
        return False
    terms = shown.grant_terms(basis)
    if terms.ends_ms is not None or terms.beneficiaries is not None or access.unlisted_columns(terms, newest):
        # The requester may be asking for an extension.
        return False
    if _was_refused(shown.state, id_, newest):
        return False
    has_newest = terms.covers(newest.number) and not terms.needs_ruling(newest.number)
    return has_newest and set(call.operations) <= set(terms.operations)


def _was_refused(state: Readable, id_: Digest, version: sharing.DataSet) -> bool:
    """Only the owner knows a grant's scope. It leaves the key of a later version unissued if that is outside."""
    entries = view(state, access.NAME)
    request = access.store.request(entries, id_)
    if request is None or version.registered_ms <= request.changed_ms:
        return False
    return entries.get(access.store.due_key(request.data, id_, version.number)) is not None


def _listed(names: str | Sequence[str]) -> Sequence[str]:
    return [names] if isinstance(names, str) else names


def _now(state: Readable) -> int:
    return later_ms(state, time.time_ns() // 1_000_000)


def _why_not_grantable(state: Readable, call: access.GrantOnTerms) -> str | None:
    request = access.store.request(view(state, access.NAME), call.request)
    if request is None:
        return Message.of("the ledger has no such request")
    try:
        validate_terms(state, call.request, request, call.granted, time_ms=_now(state))
    except Rejected as rejected:
        return refusal_message(access.NAME, rejected.code, rejected.reason)
    return None
