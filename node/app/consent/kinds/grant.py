"""The permit of a granted request, or of an authorization."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from node.app.consent.entries import declines
from node.app.consent.entries.grant_terms import stated_terms
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.entries.stops import new_stops
from node.app.consent.kinds import granting, remains
from node.app.consent.kinds.inbox_item import InboxItem
from node.app.consent.kinds.interface import ON_LEDGER, PermitKind
from node.app.consent.kinds.method import Call, Method, Publishes, Row, TakesBack, Target, nothing
from node.app.folder.first_approvals import Decision
from node.app.text.grant_text import terms_document, terms_rows
from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.types import Digest, OrgId, data_owner
from node.core.permits import Entry, Journal, Kind, Name, Permit, Stop
from node.ledger.contracts import access, sharing
from node.ledger.contracts.contract import view
from node.ledger.state import Readable

_ENDED_GRANTS: Final = ("refused", "revoked", "cancelled", "agreement-withdrawn")


class Grant(PermitKind):
    """A granted request, or an authorization."""

    noun = "request"
    records = b"access/request/"
    stop_note = "{bars_automatic}"

    def methods(self) -> Mapping[str, Method]:
        request = Method(Publishes.DECISION, "access-requested", is_proposal=True)
        grant = Method(Publishes.DECISION, "access-granted", consent=granting.grant_consent, permits=granting.granted)
        return {
            "access.request": request,
            "access.request-several": request,
            "access.grant": grant,
            "access.grant-terms": grant,
            "access.grant-agreed": Method(
                Publishes.DECISION,
                "access-granted",
                consent=granting.agreed_consent,
                permits=granting.granted_as_agreed,
            ),
            "access.close": Method(
                Publishes.DECISION, event="closed-to-requests", takes_back=TakesBack("removal of {data}", nothing)
            ),
            "access.reopen": Method(Publishes.DECISION, event="reopened-to-requests"),
            "access.refuse": Method(
                Publishes.DECISION,
                "access-refused",
                takes_back=TakesBack("refusal of request {request}", _request_names, follow_ups=_follow_ups),
            ),
            "access.revoke": Method(
                Publishes.DECISION,
                "access-revoked",
                takes_back=TakesBack(
                    "revocation of grant {request}",
                    _request_names,
                    remains.REPLICAS,
                    follow_ups=_follow_ups,
                    target=Target(Kind.GRANT, "grants"),
                ),
            ),
            "access.cancel": Method(
                Publishes.DECISION,
                "request-cancelled",
                takes_back=TakesBack("cancellation of request {request}", nothing, remains.BUDGET),
            ),
            "access.fetch": Method(Publishes.NOTHING, "fetch-started"),
            "access.report-deletion": Method(Publishes.NOTHING),
            "access.seal": Method(Publishes.GATED),
            "sharing.authorize": Method(
                Publishes.DECISION,
                "access-granted",
                consent=granting.authorization_consent,
                permits=granting.authorized,
            ),
            "sharing.unauthorize": Method(
                Publishes.DECISION,
                "access-revoked",
                takes_back=TakesBack(
                    "revocation of {recipient}'s access to {data}", _authorization_names, remains.REPLICAS
                ),
            ),
        }

    def terms(self, state: Readable, id_: Digest) -> bytes | None:
        basis = access.basis(state, id_)
        if basis is None:
            return None
        further_operations = view(state, access.NAME).get(access.store.asked_key(id_))
        return encode(basis) + (further_operations or b"")

    def waiting(self, shown: Shown, now_ms: int) -> Iterable[InboxItem]:
        entries = view(shown.state, access.NAME)
        for id_ in access.store.open_requests(entries, shown.org):
            request = access.store.request(entries, id_)
            if request is not None and request.state is access.State.WAITING:
                yield InboxItem(
                    id=id_.hex(),
                    text="{by} requests access to {data}: {purpose}",
                    facts={"by": request.requester, "data": request.data, "purpose": request.purpose},
                    title="A request for data waits for your decision",
                    page=f"/requests/{id_.hex()}",
                    command=Message.command("data requests"),
                    operation="requests.refuse",
                )

    def ended(self, shown: Shown, permit: Permit) -> Iterable[Entry]:
        refusal = access.grant_refusal(shown.state, id_in(permit.name.subject), time_ms=0)
        if refusal is not None and refusal.code == "revoked":
            yield from revocation(shown, permit.name, permit.data[0], permit.orgs[0])
        elif refusal is not None and refusal.code in _ENDED_GRANTS:
            yield Stop(permit.name, ON_LEDGER)

    def withdrawal(self, state: Readable, permit: Permit, why: str) -> Call | None:
        basis = decode(access.Basis, permit.terms)
        if basis.operation is None:
            return sharing.NAME, "unauthorize", sharing.Unauthorize(basis.data, basis.recipient)
        return access.NAME, "revoke", access.Revoke(basis.id, why)

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        """The daemon revokes a stopped one, so nothing about it waits for a person."""
        return (grant for grant in shown.missing(shown.grants()) if shown.journal.stop(grant.name) is None)

    def is_open(self, shown: Shown, decision: Decision) -> bool:
        request = access.store.request(view(shown.state, access.NAME), id_in(decision.subject))
        return request is not None and request.state is access.State.WAITING

    def term_rows(self, permit: Permit) -> Iterable[Row]:
        terms = stated_terms(permit)
        if terms.releases_rows:
            yield (
                "effect",
                Message.of("While it is in force, it covers the raw rows of these versions, and their keys."),
            )
        else:
            yield "effect", Message.of("The recipient cannot fetch the rows.")
        yield from terms_rows(terms_document(terms))
        if terms.agreement is not None:
            yield "under agreement", terms.agreement.hex()


def revocation(shown: Shown, grant: Name, data: str, org: OrgId) -> list[Stop]:
    """Only once, because an approver may lift the bar afterwards."""
    if shown.journal.stop(grant) is not None:
        return []
    request = access.store.request(view(shown.state, access.NAME), id_in(grant.subject))
    if request is not None and request.why in declines.REASONS:
        return [Stop(grant, request.why)]
    return new_stops(shown.journal, [grant, *_barred(shown.journal, data, org)], ON_LEDGER)


def _request_names(shown: Shown, call: access.Refuse | access.Revoke) -> Iterator[Name]:
    name = Name.of(Kind.GRANT, call.request)
    yield name
    if (grant := shown.journal.last(name)) is not None:
        yield from _barred(shown.journal, grant.data[0], grant.orgs[0])
    elif isinstance(call, access.Revoke):
        basis = access.basis(shown.state, call.request)
        if basis is not None and data_owner(basis.data) == shown.org:
            yield from _barred(shown.journal, basis.data, basis.recipient)


def _authorization_names(shown: Shown, call: sharing.Unauthorize) -> Iterator[Name]:
    for grant in _grants_to(shown.journal, call.data, call.recipient):
        if decode(access.Basis, grant.terms).operation is None:
            yield grant.name
    authorization = sharing.authorized_by(view(shown.state, sharing.NAME), call.data, call.recipient)
    if authorization is not None and data_owner(call.data) == shown.org:
        yield Name.of(Kind.GRANT, authorization)
    yield from _barred(shown.journal, call.data, call.recipient)


def _follow_ups(state: Readable, org: OrgId, call: access.Refuse | access.Revoke) -> Iterator[Call]:
    """A grant may reach the ledger before the refusal, or after the revocation."""
    yield access.NAME, "refuse", access.Refuse(call.request, call.why)
    yield access.NAME, "revoke", access.Revoke(call.request, call.why)


def _barred(journal: Journal, data: str, org: OrgId) -> Iterator[Name]:
    """What a revocation also ends: the requester's grants by rule, both future ones and those that it has in stock."""
    yield Name.of(Kind.AUTOMATIC, data, org)
    yield from (grant.name for grant in _grants_to(journal, data, org) if grant.family)


def _grants_to(journal: Journal, data: str, org: OrgId) -> list[Permit]:
    """A member's grants for a data set, except stopped ones."""
    return [grant for grant in journal.permits(Kind.GRANT) if data in grant.data and org in grant.orgs]
