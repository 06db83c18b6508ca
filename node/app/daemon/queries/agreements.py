"""Reads agreements: their terms, who signed them, and whether they are in force now."""

from collections.abc import Mapping
from typing import Final, Literal, get_args

from node.app.consent.entries.ids import resolve_id
from node.app.text.agreement_text import limited_versions
from node.app.text.timestamps import iso, now_ms, until_text
from node.base.messages import Message
from node.base.ports import StateReader
from node.base.types import Digest
from node.edge.rpc import LISTED_MAX, data_shapes
from node.ledger.contracts import agreements
from node.ledger.contracts.agreements import Agreement, why_not_in_force
from node.ledger.contracts.contract import view

AgreementState = Literal["in force", "not signed", "withdrawn", "expired"]
IN_FORCE: Final = "in force"
_STATES: Final[Mapping[str, AgreementState]] = {state.replace(" ", "-"): state for state in get_args(AgreementState)}
"""By the code with which the ledger says why an agreement is not in force."""


def read_agreements(state: StateReader, agreement: str = "") -> list[data_shapes.Agreement]:
    """The newest `LISTED_MAX` agreements, newest first, or the only one whose id begins with `agreement`.

    Raises `OperatorRefusal` if there is none or several.
    """
    now, entries = now_ms(state), view(state, agreements.NAME)
    if agreement:
        ids = [resolve_id(state, "agreement", agreement, Message.command("agreement list"))]
    else:
        ids = [Digest(bytes.fromhex(id_)) for id_ in entries.listed("all", LISTED_MAX)]
    entries_by_id = ((id_, agreements.agreement(entries, id_)) for id_ in ids)
    return [_agreement(id_, entry, now) for id_, entry in entries_by_id if entry is not None]


def _agreement(id_: Digest, agreement: Agreement, now: int) -> data_shapes.Agreement:
    terms, withdrawn = agreement.terms, agreement.withdrawn
    refusal = why_not_in_force(agreement, time_ms=now)
    return {
        "id": id_.hex(),
        "title": terms.title,
        "state": IN_FORCE if refusal is None else _STATES[refusal.code],
        "parties": list(terms.parties),
        "drafter": agreement.drafter,
        "signed": [{"org": signature.org, "at": iso(signature.time_ms)} for signature in agreement.signed],
        "missing": list(agreement.missing),
        "recipients": list(terms.recipients or ()),
        "data": list(terms.data),
        "purposes": list(terms.purposes),
        "operations": [operation.name.lower() for operation in terms.operations],
        "expires": iso(terms.expires_ms),
        "expires_ms": terms.expires_ms,
        "until": until_text(terms.expires_ms),
        "versions": limited_versions(terms),
        "beneficiaries": list(terms.beneficiaries or ()),
        "document": (terms.document or b"").hex(),
        "conditions": terms.conditions,
        "withdrawn": None
        if withdrawn is None
        else {"org": withdrawn.org, "why": withdrawn.why, "at": iso(withdrawn.time_ms)},
    }
