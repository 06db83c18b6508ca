"""The permit of an agreement."""

from collections.abc import Iterable, Iterator, Mapping

from node.app.consent.entries.sharing_review import agreement_findings
from node.app.consent.entries.shown import Shown, id_in
from node.app.consent.kinds import remains
from node.app.consent.kinds.inbox_item import InboxItem
from node.app.consent.kinds.interface import ON_LEDGER, PermitKind
from node.app.consent.kinds.method import Call, Consent, Method, Publishes, Row, TakesBack, Target, titled
from node.app.folder.first_approvals import Decision
from node.app.text.agreement_text import scope_rows_of
from node.app.text.timestamps import until_text
from node.app.text.words import words
from node.base.codec import decode, encode
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Entry, Kind, Name, Permit, Stop
from node.edge.rpc import LISTED_MAX
from node.ledger.contracts import agreements
from node.ledger.contracts.contract import view
from node.ledger.state import Readable
from node.ledger.system import head


class Agreement(PermitKind):
    """A signed agreement."""

    noun = "agreement"
    records = b"agreements/agreement/"

    def methods(self) -> Mapping[str, Method]:
        return {
            "agreements.draft": Method(
                Publishes.DECISION, "agreement-drafted", consent=_draft_consent, permits=_signed
            ),
            "agreements.sign": Method(Publishes.DECISION, "agreement-signed", consent=_sign_consent, permits=_signed),
            "agreements.withdraw": Method(
                Publishes.DECISION,
                "withdrew-from-agreement",
                takes_back=TakesBack(
                    "withdrawal from agreement {agreement}",
                    _names,
                    remains.REPLICAS,
                    target=Target(Kind.AGREEMENT, "agreements"),
                ),
            ),
        }

    def terms(self, state: Readable, id_: Digest) -> bytes | None:
        agreement = agreements.agreement(view(state, agreements.NAME), id_)
        return None if agreement is None else encode(agreement.terms)

    def waiting(self, shown: Shown, now_ms: int) -> Iterable[InboxItem]:
        entries = view(shown.state, agreements.NAME)
        for id_ in map(id_in, entries.listed("all", LISTED_MAX)):
            agreement = agreements.agreement(entries, id_)
            if agreement is not None and _waits_for(agreement, shown.org, now_ms):
                yield InboxItem(
                    id=id_.hex(),
                    text="{by} asks you to sign: {title}",
                    facts={"by": agreement.drafter, "title": agreement.terms.title},
                    title="An agreement waits for your decision",
                    page=f"/agreements/{id_.hex()}",
                    command=Message.of("{lepton agreement show} {id}", id=id_.hex()[:8]),
                    operation="agreements.sign",
                )

    def ended(self, shown: Shown, permit: Permit) -> Iterable[Entry]:
        agreement = agreements.agreement(view(shown.state, agreements.NAME), id_in(permit.name.subject))
        if agreement is not None and agreement.withdrawn is not None:
            yield Stop(permit.name, ON_LEDGER)

    def withdrawal(self, state: Readable, permit: Permit, why: str) -> Call | None:
        return agreements.NAME, "withdraw", agreements.Withdraw(id_in(permit.name.subject), why)

    def unconfirmed(self, shown: Shown) -> Iterable[Permit]:
        return shown.missing(shown.agreements())

    def is_open(self, shown: Shown, decision: Decision) -> bool:
        agreement = agreements.agreement(view(shown.state, agreements.NAME), id_in(decision.subject))
        return agreement is not None and _waits_for(agreement, shown.org, head(shown.state).time_ms)

    def term_rows(self, permit: Permit) -> Iterable[Row]:
        terms = decode(agreements.Terms, permit.terms)
        yield "purposes", "; ".join(terms.purposes)
        yield "operations", words(operation.name.lower() for operation in terms.operations)
        yield from scope_rows_of(terms)
        yield "conditions", terms.conditions.replace("\n", " ")


def _waits_for(agreement: agreements.Agreement, org: OrgId, now_ms: int) -> bool:
    return agreement.withdrawn is None and org in agreement.missing and now_ms < agreement.terms.expires_ms


def _draft_consent(shown: Shown, call: agreements.Terms) -> Consent:
    return _consent(shown, Message.of("new agreement ({title})", title=call.title), call)


def _sign_consent(shown: Shown, call: agreements.Sign) -> Consent:
    record = agreements.agreement(view(shown.state, agreements.NAME), call.agreement)
    if record is None:
        return Consent("agreement", titled("agreement", call.agreement, ""))
    return _consent(shown, titled("agreement", call.agreement, record.terms.title), record.terms)


def _consent(shown: Shown, title: str, terms: agreements.Terms) -> Consent:
    return Consent("agreement", title, _consent_rows(terms), tuple(agreement_findings(shown, terms)))


def _consent_rows(terms: agreements.Terms) -> tuple[Row, ...]:
    return (
        ("parties", ", ".join(terms.parties)),
        ("data sets", ", ".join(terms.data)),
        ("purposes", "; ".join(terms.purposes)),
        ("operations", words(operation.name.lower() for operation in terms.operations)),
        *scope_rows_of(terms),
        ("until", until_text(terms.expires_ms)),
        ("conditions", terms.conditions),
    )


def _signed(after: Shown, transaction: Digest, call: agreements.Terms | agreements.Sign) -> Iterator[Entry]:
    id_ = call.agreement if isinstance(call, agreements.Sign) else transaction
    record = agreements.agreement(view(after.state, agreements.NAME), id_)
    assert record is not None, "the call was accepted"
    permit = after.agreement(id_, record.terms)
    if permit.data:
        yield permit


def _names(shown: Shown, call: agreements.Withdraw) -> Iterator[Name]:
    yield Name.of(Kind.AGREEMENT, call.agreement)
