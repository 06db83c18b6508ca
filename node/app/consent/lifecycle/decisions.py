"""Finds the decision that a contract call makes, and whether the ledger still waits for it."""

import hashlib
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from node.app.consent.entries.approvals import name_of
from node.app.consent.entries.shown import Shown
from node.app.consent.kinds.registry import KINDS, NOUNS, method_of
from node.app.consent.lifecycle.sign_off import SignOff
from node.app.consent.lifecycle.withdrawals import Withdrawal
from node.app.folder.audit_trail import AuditTrail
from node.app.folder.commitments import FileCommitment
from node.app.folder.first_approvals import Decision, FirstApprovals
from node.app.folder.selections import SelectedDataSet
from node.app.folder.settings import Folder
from node.base.messages import Message
from node.base.types import Digest
from node.core.permits import Kind, Name
from node.ledger.audit import payload_of
from node.ledger.contracts import access, privacy, rules, studies, training

_PROPOSED: Final = {kind.name.lower(): kind for kind, declared in KINDS.items() if declared.is_proposed}


def decision_of(shown: Shown, contract: str, method: str, payload: bytes) -> tuple[Decision, tuple[str, ...]] | None:
    """The decision and its findings. None if the call lets no data be used or leave."""
    describe = method_of(contract, method).consent
    if describe is None or (call := payload_of(contract, method, payload)) is None:
        return None
    if (consent := describe(shown, call)) is None:
        return None
    kind, title, terms, findings = consent
    content = hashlib.sha256(f"{contract}.{method}.".encode() + payload).hexdigest()
    arguments = {"contract": contract, "method": method, "payload": payload.hex()}
    subject = subject_of(call) or content
    decision = Decision(kind=kind, subject=subject, title=title, terms=terms, content=content, arguments=arguments)
    return decision, findings


def data_decision(
    kind: str,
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
    terms = (*data, *grant, ("options", Message(" ").join(filter(None, options)) or Message.of("none")))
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


def subject_of(call: Any) -> str:
    """What a decision shares with the calls that take it back; empty if there are none."""
    if isinstance(call, rules.Deploy | rules.Upgrade):
        return f"rules {call.rules.name}"
    if isinstance(call, access.GrantAgreed):
        return f"{call.data} {call.recipient} {call.purpose}"
    call = call.budget if isinstance(call, privacy.SetPersonBudget) else call
    for field in NOUNS:
        if isinstance(id_ := getattr(call, field, None), bytes):
            return id_.hex()
    names = (getattr(call, field, None) for field in ("data", "recipient"))
    return " ".join(name for name in names if isinstance(name, str))


def drop_taken_back(approvals: FirstApprovals, withdrawal: Withdrawal) -> None:
    """Drop the first approvals that a refusal or withdrawal contradicts. A disk error must not stop that call."""
    subject = subject_of(withdrawal.call)
    with suppress(OSError):
        approvals.drop(lambda first: first.decision.subject == subject, "it was refused or withdrawn")


def proposal_of(decision: Decision) -> Name | None:
    """The proposal that a decision approves; None if nobody has asked for it, as with an agreement's draft."""
    kind = Kind.STUDY if decision.kind == "resume" else _PROPOSED.get(decision.kind)
    if kind is None or decision.subject == decision.content:
        return None
    return Name(kind, decision.subject)


def is_open(shown: Shown, decision: Decision) -> bool:
    """Whether a second approval could still take effect."""
    proposal = proposal_of(decision)
    return proposal is None or KINDS[proposal.kind].is_open(shown, decision)
