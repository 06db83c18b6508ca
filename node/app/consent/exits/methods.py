"""Asks the gate before a transaction is signed. Every member can read a transaction, even a rejected one."""

from typing import Final

from node.app.consent.entries.job_permits import job_status, why_not_sent
from node.app.consent.kinds.method import Publishes
from node.app.consent.kinds.registry import method_of
from node.app.consent.lifecycle.gate import Gate
from node.base.types import TransactionBody
from node.core.permits import Output, Refusal
from node.ledger.audit import payload_of
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.state import Readable

_OUTPUTS: Final = {Publishes.INPUT: Output.INPUT, Publishes.RESULT: Output.RESULT}


def why_not_signed(gate: Gate, state: Readable, body: TransactionBody) -> Refusal | None:
    """Why this member may not publish a call that is derived from its rows; None for any other call."""
    output = _OUTPUTS.get(method_of(body.contract, body.method).publishes)
    if output is None or (call := payload_of(body.contract, body.method, body.payload)) is None:
        return None
    while hasattr(call, "commit"):
        call = call.commit
    job = training.job(view(state, training.CONTRACT), call.job)
    if job is None:
        return Refusal.NO_PERMIT
    status = job_status(gate.status_of, job)
    return why_not_sent(gate.journal.read(), gate.policy, job, output, status, gate.clock.now().wall_ms)
