"""Summarises an audit: its transactions as rows, and the uses of data that they permitted.

Everything is computed from the audit's bytes. Exported files contain the results and are compared with them, so the
texts in this module must never change.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any

from node.base.codec import decode
from node.base.limits import GROUP_IDS
from node.base.ml.accounting import DEFAULT_DELTA, epsilon_of
from node.base.types import Digest, Header, OrgId, header_digest
from node.ledger.audit.proof import Audit
from node.ledger.audit.selection import LEFT_OUT, audited_payload, event_of, own_data, settlements
from node.ledger.contracts import access, agreements, privacy, sharing, studies
from node.ledger.contracts.access import AccessEvent
from node.ledger.contracts.training import JobEvent, ProposeJob
from node.ledger.contracts.training.options import parse_options
from node.ledger.inclusion import ProvenTransaction
from node.ledger.protocol import LATEST

_STATISTICS = "statistics"
_DECIDED = ("granted", "refused")
REQUEST_CALLS = ("access.request", "access.request-several")
_GRANT_CALLS = (*REQUEST_CALLS, "access.grant-agreed", "sharing.authorize")
_JOB_CALLS = ("training.propose", "training.propose-with-aggregation", "training.propose-with-early-start")
"""The proposals whose rows name their job, besides `propose-job`. Exported audits have none in the other rows."""


@dataclass(frozen=True, slots=True)
class Row:
    """A transaction. Fields that do not apply to it are empty."""

    height: int
    time_ms: int
    block: Digest
    transaction: Digest
    org: OrgId
    """The organisation that signed it."""
    call: str
    """Contract and method, such as `access.fetch`."""
    accepted: bool
    code: str
    reason: str
    events: tuple[str, ...]
    data: tuple[str, ...] = ()
    recipient: str = ""
    basis: bytes = b""
    """The id of the request or authorisation that it concerns."""
    agreement: bytes = b""
    job: bytes = b""
    purpose: str = ""
    operation: str = ""
    version: int = 0
    rule_line: int = 0
    words: str = ""
    """The message, reason or title that the transaction carries."""
    used: tuple[TrainingUse, ...] = ()
    """The data sets in an approval of a job."""
    terms: access.GrantTerms | None = None
    """Those of `access.grant-terms` and `access.grant-agreed`."""
    scope: agreements.Scope | None = None
    """That of a drafted agreement."""


@dataclass(frozen=True, slots=True)
class TrainingUse:
    """A version of a data set in a training job."""

    data: str
    version: int
    basis: bytes
    """Empty for a member's own data."""


@dataclass(slots=True)
class Use:
    """A request or authorisation: who may use which data for what, since when, until when, and how it was used."""

    basis: bytes
    data: str
    recipient: str
    purpose: str = ""
    operation: str = ""
    agreement: bytes = b""
    words: str = ""
    asked: Row | None = None
    decided: Row | None = None
    ended: Row | None = None
    """The transaction that revoked, cancelled or withdrew it, or its agreement."""
    now: str = ""
    """Its state at the end of the audit, if that is proven."""
    fetched: list[Row] = field(default_factory=list)
    trained: list[Row] = field(default_factory=list)
    analysed: list[Row] = field(default_factory=list)
    """The approvals of studies and of their queries."""
    terms: access.GrantTerms | None = None
    """None if it was granted as it was asked. Its agreement can limit it further."""
    deleted: Row | None = None
    """The recipient's statement that it has deleted the rows."""
    is_authorization: bool = False


def rows(audit: Audit) -> list[Row]:
    """All transactions of the audit, in order."""
    bases: dict[bytes, Row] = {}
    queries: set[bytes] = set()
    audit_rows = []
    for block in audit.blocks:
        for entry in block.entries:
            row = _row(block.certified.header, entry)
            for settlement in settlements(audit.subject, entry.receipt):
                row = _with_settlement(row, settlement)
            if row.call == "studies.ask" or (row.call == "studies.ask-private" and row.accepted):
                queries.add(row.transaction)
            elif row.job in queries:
                row = replace(row, operation=_STATISTICS)
            audit_rows.append(_with_basis(row, bases.get(row.basis)))
            if (row.call in _GRANT_CALLS or row.terms is not None) and row.accepted:
                bases[row.basis] = audit_rows[-1]
    return audit_rows


def earlier_uses(audit: Audit, audit_rows: list[Row]) -> Iterator[Use]:
    """The requests and authorisations from before the audit's period that its proven records show as open in it."""
    if not audit.from_ms:
        return
    created = {row.transaction for row in audit_rows}
    for status in audit.statuses:
        prefix, _, name = status.key.rpartition(b"/")
        use = None
        if status.value is not None and prefix == b"access/request":
            use = _earlier_request(bytes.fromhex(name.decode()), decode(access.Request, status.value), audit.from_ms)
        if status.value is not None and prefix == b"sharing/authorization":
            call = decode(sharing.Authorize, status.value)
            use = Use(bytes.fromhex(name.decode()), call.data, call.recipient, is_authorization=True)
        if use is not None and use.basis not in created and audit.subject.covers(use.data, use.recipient):
            yield use


def _earlier_request(id_: bytes, record: access.Request, from_ms: int) -> Use | None:
    has_ended = record.state is not access.State.GRANTED and record.changed_ms < from_ms
    if record.asked_ms >= from_ms or has_ended:
        return None
    operation = record.operation.name.lower()
    return Use(id_, record.data, record.requester, record.purpose, operation, record.agreement or b"", record.words)


def uses(audit: Audit, audit_rows: list[Row], earlier: Iterable[Use] = ()) -> list[Use]:
    """The uses of data in these rows, in the order of their requests. The rows also complete the `earlier_uses`."""
    uses_by_id = {use.basis: use for use in earlier}
    for row in audit_rows:
        if row.accepted and row.operation == _STATISTICS and row.used:
            _analyse(uses_by_id, row)
        elif row.accepted and row.call in _HANDLERS:
            _HANDLERS[row.call](uses_by_id, row)
    # By key, so that requests come before agreements.
    for status in sorted(audit.statuses, key=lambda status: status.key):
        _apply_final_state(uses_by_id, status.key, status.value, audit.head.header.time_ms)
    for use in uses_by_id.values():
        _apply_terms(use, audit.head.header.time_ms)
    return list(uses_by_id.values())


def _row(header: Header, entry: ProvenTransaction) -> Row:
    body, receipt = entry.transaction.body, entry.receipt
    row = Row(
        height=header.height,
        time_ms=header.time_ms,
        block=header_digest(header),
        transaction=entry.transaction.id,
        org=body.org,
        call=f"{body.contract}.{body.method}",
        accepted=receipt.accepted,
        code=receipt.code,
        reason=receipt.reason,
        events=tuple(event.name for event in receipt.events),
    )
    payload = audited_payload(entry.transaction, receipt)
    row = _with_terms(_with_payload(row, payload), payload)
    if isinstance(payload, privacy.SetBudget) and receipt.accepted:
        delta = float(payload.delta)
        words = f"privacy budget: ε = {epsilon_of(payload.limit, delta):g}, δ = {delta:g}"
        units = (decode(str, event.body) for event in receipt.events if event.name == privacy.PER_PERSON)
        row = replace(row, words=", ".join((words, *map(_per_unit, units))))
    # Before its protocol version, the method is unknown, and releases without it must derive the same row.
    if isinstance(payload, ProposeJob) and receipt.code != "unknown-method":
        row = replace(row, job=row.transaction, purpose=payload.terms.purpose)
        if receipt.accepted and (unit := parse_options(payload.named, LATEST).privacy_unit) is not None:
            row = replace(row, words=f"differential privacy {_per_unit(unit)}")
    if body.contract == studies.CONTRACT and payload is not None:
        row = _with_study(row, payload)
    for emitted in receipt.events:
        event = event_of(emitted.contract, emitted.body)
        if isinstance(event, JobEvent) and emitted.name == LEFT_OUT:
            row = replace(row, words="; ".join(filter(None, (row.words, f"left out: {event.detail}"))))
        if isinstance(event, AccessEvent):
            row = replace(
                row,
                data=(event.data,),
                recipient=event.recipient,
                basis=event.basis,
                version=event.version or row.version,
                rule_line=event.rule_line or row.rule_line,
                # The event of a fetch contains only its own id.
                words=row.words or ("" if row.call == "access.fetch" else event.words),
            )
    return row


def _with_terms(row: Row, payload: Any) -> Row:
    """Add the terms that protocol 6 gives to requests, grants and agreements."""
    match payload:
        case access.AskSeveral():
            return replace(row, operation=_operations(payload.operations))
        case access.GrantOnTerms(granted=terms) | access.GrantAgreed(granted=terms) if row.accepted:
            return replace(row, terms=terms, operation=_operations(terms.operations), agreement=terms.agreement or b"")
        case agreements.Terms(scope=scope) if row.accepted:
            return replace(row, scope=scope)
    return row


def _operations(operations: tuple[agreements.Operation, ...]) -> str:
    return ", ".join(access.operation_names(access.widest_first(operations)))


def _per_unit(unit: str) -> str:
    return "per group that the program defines" if unit == GROUP_IDS else f"per person ({unit})"


def _with_study(row: Row, payload: Any) -> Row:
    """Name the study that a call concerns, and the query that it asks."""
    study = getattr(payload, "study", row.transaction)
    words = ": ".join(filter(None, (f"study {study.hex()[:12]}", getattr(payload, "name", row.words))))
    if isinstance(payload, studies.AskPrivate) and row.accepted:
        words += f", for ε = {epsilon_of(payload.cost):g} at δ = {DEFAULT_DELTA:g}"
    job = row.transaction if isinstance(payload, studies.Ask) else b""
    return replace(row, operation=_STATISTICS, job=job, words=words)


def _with_settlement(row: Row, settlement: privacy.Settlement) -> Row:
    """Say what a job really spent of a data set's budget."""
    delta = float(settlement.delta or DEFAULT_DELTA)
    spent, charged = (epsilon_of(cost, delta) for cost in (settlement.spent, settlement.spent + settlement.refunded))
    words = f"refund to {settlement.data}: {settlement.org} spent ε = {spent:g} of ε = {charged:g} at δ = {delta:g}"
    return replace(row, job=settlement.job, words="; ".join(filter(None, (row.words, words))))


def _with_basis(row: Row, basis: Row | None) -> Row:
    """Complete a row with the data of the request or authorisation that it concerns."""
    if basis is None:
        return row
    return replace(
        row,
        data=row.data or basis.data,
        recipient=row.recipient or basis.recipient,
        # The owner may grant outside the request's agreement.
        agreement=row.agreement if row.terms else row.agreement or basis.agreement,
        purpose=row.purpose or basis.purpose,
        operation=row.operation or basis.operation,
    )


def _with_payload(row: Row, payload: Any) -> Row:
    """Complete a row from its payload, whose fields have the same names in all contracts."""
    if payload is None:
        return row
    data_field = getattr(payload, "data", ())
    if isinstance(data_field, str):
        data_field = (data_field,)
    data = data_field if isinstance(data_field, tuple) else ()
    used = tuple(TrainingUse(use.data, use.version, use.basis or b"") for use in getattr(payload, "used", ()))
    data = (*data, *own_data(row.org, payload), *(use.data for use in used))
    basis: bytes = getattr(payload, "basis", b"") or getattr(payload, "request", b"")
    if row.call in _GRANT_CALLS:
        basis = row.transaction
    agreement = row.transaction if row.call == "agreements.draft" else getattr(payload, "agreement", None) or b""
    operation = getattr(payload, "operation", None)
    return replace(
        row,
        data=tuple(dict.fromkeys(data)),
        recipient=getattr(payload, "recipient", "") or getattr(payload, "holder", ""),
        basis=basis,
        agreement=agreement,
        job=row.transaction if row.call in _JOB_CALLS else getattr(payload, "job", b""),
        purpose=getattr(payload, "purpose", "") or "; ".join(getattr(payload, "purposes", ())),
        operation="" if operation is None else operation.name.lower(),
        version=getattr(payload, "version", 0),
        words=getattr(payload, "words", "") or getattr(payload, "why", "") or getattr(payload, "title", ""),
        used=used,
    )


def _request(uses_by_id: dict[bytes, Use], row: Row) -> None:
    (data, *_) = row.data
    use = Use(row.basis, data, row.org, row.purpose, row.operation, row.agreement, row.words, asked=row)
    if any(name in _DECIDED for name in row.events):
        use.decided = row
    uses_by_id[row.basis] = use


def _authorize(uses_by_id: dict[bytes, Use], row: Row) -> None:
    uses_by_id[row.basis] = Use(row.basis, row.data[0], row.recipient, asked=row, decided=row, is_authorization=True)


def _grant_agreed(uses_by_id: dict[bytes, Use], row: Row) -> None:
    uses_by_id[row.basis] = Use(row.basis, row.data[0], row.recipient, row.purpose, asked=row)
    _decide(uses_by_id, row)


def _use_of(uses_by_id: dict[bytes, Use], row: Row) -> Use:
    """The use that a row concerns. Its request may be earlier than the audit's time range."""
    return uses_by_id.setdefault(row.basis, Use(row.basis, row.data[0] if row.data else "", row.recipient))


def _decide(uses_by_id: dict[bytes, Use], row: Row) -> None:
    use = _use_of(uses_by_id, row)
    use.decided = row
    if row.terms is not None:
        use.terms = row.terms
        use.agreement = row.agreement
        # The request may have waited beyond the end of the agreement that it named.
        use.ended = None


def _delete(uses_by_id: dict[bytes, Use], row: Row) -> None:
    _use_of(uses_by_id, row).deleted = row


def _end(uses_by_id: dict[bytes, Use], row: Row) -> None:
    _use_of(uses_by_id, row).ended = row


def _unauthorize(uses_by_id: dict[bytes, Use], row: Row) -> None:
    for use in uses_by_id.values():
        if use.is_authorization and use.ended is None and (use.data, use.recipient) == (row.data[0], row.recipient):
            use.ended = row


def _withdraw(uses_by_id: dict[bytes, Use], row: Row) -> None:
    for use in uses_by_id.values():
        if use.agreement == row.agreement and use.ended is None:
            use.ended = row


def _fetch(uses_by_id: dict[bytes, Use], row: Row) -> None:
    _use_of(uses_by_id, row).fetched.append(row)


def _train(uses_by_id: dict[bytes, Use], row: Row) -> None:
    for used in row.used:
        own = Use(b"", used.data, row.org, operation="train")
        use = uses_by_id.setdefault(
            used.basis or used.data.encode(), Use(used.basis, used.data, row.org) if used.basis else own
        )
        use.trained.append(row)


def _analyse(uses_by_id: dict[bytes, Use], row: Row) -> None:
    for used in row.used:
        use = Use(used.basis, used.data, row.org, operation="" if used.basis else _STATISTICS)
        uses_by_id.setdefault(used.basis or f"{used.data} {_STATISTICS}".encode(), use).analysed.append(row)


_OPEN = ("", *(state.name.lower() for state in (access.State.WAITING, access.State.GRANTED)))
"""States of requests that end with their agreement."""


def _apply_final_state(uses_by_id: dict[bytes, Use], key: bytes, value: bytes | None, time_ms: int) -> None:
    """Set the final state of uses from a proven entry. `time_ms` is the time of the audit's last block."""
    contract, _, rest = key.partition(b"/")
    kind, _, name = rest.partition(b"/")
    if value is None:
        return
    if (contract, kind) == (access.NAME.encode(), b"request"):
        use = uses_by_id.get(bytes.fromhex(name.decode()))
        if use is not None and not use.now:
            use.now = decode(access.Request, value).state.name.lower()
    if (contract, kind) == (access.NAME.encode(), b"terms"):
        use = uses_by_id.get(bytes.fromhex(name.decode()))
        if use is not None:
            use.terms = decode(access.GrantTerms, value)
            use.agreement = use.terms.agreement or b""
    if (contract, kind) == (agreements.NAME.encode(), b"agreement"):
        agreement = decode(agreements.Agreement, value)
        end_reason = "agreement expired" if time_ms >= agreement.terms.expires_ms else ""
        if agreement.withdrawn is not None:
            end_reason = f"agreement withdrawn by {agreement.withdrawn.org}"
        for use in uses_by_id.values():
            if end_reason and use.agreement.hex() == name.decode() and use.now in _OPEN:
                use.now = end_reason
    if (contract, kind) == (sharing.NAME.encode(), b"grant"):
        grant = decode(sharing.Grant, value)
        for use in uses_by_id.values():
            if (use.data, use.recipient) == tuple(name.decode().rsplit("/", 1)) and use.is_authorization:
                in_force = grant.in_force and grant.transaction == use.basis
                use.now = "authorised" if in_force else "withdrawn"


def _apply_terms(use: Use, time_ms: int) -> None:
    if use.terms is None:
        return
    use.operation = _operations(use.terms.operations)
    if use.now == "granted" and use.terms.ends_ms is not None and time_ms >= use.terms.ends_ms:
        use.now = "expired"


_HANDLERS = {
    **dict.fromkeys(REQUEST_CALLS, _request),
    "access.grant": _decide,
    "access.grant-terms": _decide,
    "access.grant-agreed": _grant_agreed,
    "access.report-deletion": _delete,
    "access.refuse": _decide,
    "access.revoke": _end,
    "access.cancel": _end,
    "access.fetch": _fetch,
    "agreements.withdraw": _withdraw,
    "sharing.authorize": _authorize,
    "sharing.unauthorize": _unauthorize,
    "training.approve": _train,
    "training.approve-secure": _train,
    "training.approve-signed": _train,
}
