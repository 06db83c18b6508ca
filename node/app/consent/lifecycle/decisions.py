"""Finds the decision that a contract call makes, and whether the ledger still waits for it."""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from node.app.consent.entries.access_rules import grants_nothing
from node.app.consent.entries.approvals import name_of
from node.app.consent.entries.linkages import shown_linkage
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.commitments import FileCommitment
from node.app.folder.first_approvals import Decision, FirstApprovals, Kind
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest, OrgId
from node.common.timestamps import iso
from node.core.permits import Journal
from node.ledger.audit import payload_of
from node.ledger.contracts import access, agreements, privacy, sharing, studies, training
from node.ledger.contracts.access.types import State
from node.ledger.contracts.contract import view
from node.ledger.contracts.rules import Deploy, Upgrade
from node.ledger.system import head
from node.ml.accounting import epsilon_of

_Terms = tuple[tuple[str, str], ...]


def decision_of(state: StateReader, journal: Journal, contract: str, method: str, payload: bytes) -> Decision | None:
    """None if the call lets no data be used or leave."""
    call = payload_of(contract, method, payload)
    if (described := _describe(state, journal, method, call)) is None:
        return None
    kind, title, terms = described
    content = hashlib.sha256(f"{contract}.{method}.".encode() + payload).hexdigest()
    arguments = {"contract": contract, "method": method, "payload": payload.hex()}
    subject = subject_of(call) or content
    return Decision(kind=kind, subject=subject, title=title, terms=terms, content=content, arguments=arguments)


def data_decision(
    kind: Kind,
    id_: Digest,
    title: str,
    selection: FileCommitment | SelectedDataSet,
    basis: bytes,
    options: Iterable[str],
    content: bytes,
    arguments: Mapping[str, Any],
) -> Decision:
    """The approval of a job or study. `content` is a digest of the rows, and `arguments` has the call's options."""
    if isinstance(selection, FileCommitment):
        data, source = [("data", selection.path)], {"data": selection.path}
    else:
        data, source = [("data", selection.data), ("version", str(selection.number))], {"data_set": selection.data}
    grant = [("grant", basis.hex())] if basis else []
    terms = (*data, *grant, ("options", Message(" ").join(filter(None, options)) or "none"))
    arguments = {**source, "basis": basis.hex(), **arguments}
    return Decision(kind=kind, subject=id_.hex(), title=title, terms=terms, content=content.hex(), arguments=arguments)


def record_confirmation(
    folder: Folder,
    sign_off: SignOff,
    work: training.JobView | studies.StudyView,
    selection: FileCommitment | SelectedDataSet,
) -> None:
    """Audit a repeated approval, which has no transaction, and use up its first approval. Raises `OSError`."""
    kind = name_of(work).kind.name.lower()
    data = selection.path if isinstance(selection, FileCommitment) else selection.data
    fields: dict[str, Any] = {kind: work.id, "permit": work.id, "data": data}
    AuditTrail(folder).require("permit-confirmed", actor=..., **fields)
    for first in sign_off.first_approvals.all():
        if (first.decision.kind, first.decision.subject) == (kind, work.id.hex()):
            sign_off.first_approvals.remove(first.decision)


def titled(kind: str, id_: bytes, name: str) -> str:
    """Such as `study 5be1c0de (Heart disease)`."""
    return f"{kind} {id_.hex()[:8]}" + (name and f" ({name})")


def subject_of(call: Any) -> str:
    """What a decision shares with the calls that take it back; empty if there are none."""
    call = call.budget if isinstance(call, privacy.SetPersonBudget) else call
    for field in ("job", "study", "request", "agreement", "task", "linkage"):
        if isinstance(id_ := getattr(call, field, None), bytes):
            return id_.hex()
    names = (getattr(call, field, None) for field in ("data", "recipient"))
    return " ".join(name for name in names if isinstance(name, str))


def drop_taken_back(approvals: FirstApprovals, withdrawal: Withdrawal) -> None:
    """Drop the first approvals that a refusal or withdrawal contradicts. A disk error must not stop that call."""
    subject = subject_of(payload_of(withdrawal.contract, withdrawal.method, withdrawal.payload))
    with suppress(OSError):
        approvals.drop(lambda first: first.decision.subject == subject, "it was refused or withdrawn")


def is_open(state: StateReader, org: OrgId, decision: Decision) -> bool:
    """Whether a second approval could still take effect."""
    if decision.kind == "linkage":
        linkage = shown_linkage(state, Digest(bytes.fromhex(decision.subject)))
        return linkage is not None and linkage.is_open
    is_draft = decision.subject == decision.content
    if is_draft or decision.kind not in ("job", "query", "study", "resume", "grant", "agreement"):
        return True
    id_, time_ms = Digest(bytes.fromhex(decision.subject)), head(state).time_ms
    if decision.kind in ("study", "resume"):
        study = studies.study(view(state, studies.CONTRACT), id_)
        if study is None or study.is_expired(time_ms):
            return False
        is_proposed_or_active = study.state in (studies.StudyState.PROPOSED, studies.StudyState.ACTIVE)
        return is_proposed_or_active if decision.kind == "resume" else org in study.waiting_for
    if decision.kind == "grant":
        request = access.store.request(view(state, access.NAME), id_)
        return request is not None and request.state is State.WAITING
    if decision.kind == "agreement":
        record = agreements.agreement(view(state, agreements.NAME), id_)
        is_current = record is not None and record.withdrawn is None and time_ms < record.terms.expires_ms
        return is_current and record is not None and org in record.missing
    job = training.job(view(state, training.CONTRACT), id_)
    is_proposed = job is not None and job.state is training.JobState.PROPOSED and org in job.terms.participants
    return is_proposed and job is not None and all(approval.org != org for approval in job.approvals)


def _describe(state: StateReader, journal: Journal, method: str, call: Any) -> tuple[Kind, str, _Terms] | None:
    match call:
        case training.Approve():
            job = training.job(view(state, training.CONTRACT), call.job)
            kind: Kind = "job" if job is None or job.study is None else "query"
            return kind, titled(kind, call.job, "" if job is None else job.name), _commitment(call)
        case studies.Approve():
            return "study", titled("study", call.study, ""), _commitment(call)
        case studies.AllowWithout():
            effect = "Permanent. Comparing results reveals this member's sums, which can be a single row's values."
            title = f"queries without this member in {titled('study', call.study, '')}"
            return "allow-without", title, (("effect", effect),)
        case access.Grant():
            return "grant", titled("request", call.request, ""), _request(state, call.request)
        case sharing.Authorize():
            effect = f"{call.recipient} can fetch the whole data set and its key, for any use."
            return "authorization", f"access for {call.recipient}", (("data", call.data), ("effect", effect))
        case agreements.Terms():
            return "agreement", f"new agreement ({call.title})", _agreement(call)
        case agreements.Sign():
            record = agreements.agreement(view(state, agreements.NAME), call.agreement)
            title = titled("agreement", call.agreement, "" if record is None else record.terms.title)
            return "agreement", title, () if record is None else _agreement(record.terms)
        case privacy.KeyRelease() if method == "release-key":
            effect = f"With a grant, {call.recipient} can fetch the rows, and the budget cannot bind it."
            return "key", f"key release to {call.recipient}", (("data", call.data), ("effect", effect))
        case privacy.RemoveBudget():
            return "budget", "removal of a privacy budget", (("data", call.data),)
        case privacy.SetBudget():
            return _larger_budget(state, journal, call, None)
        case privacy.SetPersonBudget():
            return _larger_budget(state, journal, call.budget, call.unit)
        case Upgrade() if call.from_height == 0 and grants_nothing(call.rules):
            return None
        case Deploy() | Upgrade():
            terms = (("effect", "It grants requests without a person."), ("rules", repr(call.rules)))
            return "contract", f"access contract {call.rules.name}", terms
    return None


def _commitment(call: training.Approve | studies.Approve) -> _Terms:
    used = ", ".join(f"{each.data} version {each.version}" for each in call.used)
    return ("data sets", used or "none"), ("fingerprint", call.data.hex()), ("rows", f"{call.rows:,}")


def _request(state: StateReader, id_: Digest) -> _Terms:
    if (request := access.store.request(view(state, access.NAME), id_)) is None:
        return ()
    use = f"{request.operation.name.lower()} by {request.requester}"
    return ("data", request.data), ("use", use), ("purpose", request.purpose)


def _agreement(terms: agreements.Terms) -> _Terms:
    return (
        ("parties", ", ".join(terms.parties)),
        ("data sets", ", ".join(terms.data)),
        ("purposes", "; ".join(terms.purposes)),
        ("operations", ", ".join(operation.name.lower() for operation in terms.operations)),
        ("until", iso(terms.expires_ms)),
        ("conditions", terms.conditions),
    )


def _larger_budget(
    state: StateReader, journal: Journal, call: privacy.SetBudget, unit: str | None
) -> tuple[Kind, str, _Terms] | None:
    """A first budget, or a smaller one, only restricts. Without `unit`, the budget keeps its own."""
    if (own := journal.budget(call.data)) is not None:
        old_limit, old_unit = own.limit or 0, own.unit
    elif (shown := privacy.budget(state, call.data)) is not None:
        old_limit, old_unit = shown.limit, privacy.unit_of(state, call.data)
    else:
        return None
    unit = unit or old_unit
    if call.limit <= old_limit and unit == old_unit:
        return None
    if not 1 <= call.limit <= privacy.LIMIT_MAX:
        # The ledger refuses it.
        return None
    before, after = (f"ε = {epsilon_of(limit):.3g}" for limit in (old_limit, call.limit))
    terms = (("data", call.data), ("budget", f"{after} per {unit or 'row'} instead of {before}, at the default δ"))
    return "budget", "change of a privacy budget", terms
