"""Declares what each contract method publishes. Every member can read a transaction, even a rejected one."""

import enum
from typing import Final

from node.app.consent.entries.job_permits import why_not_sent
from node.base.types import TransactionBody
from node.core.permits import EgressPolicy, Journal, Output, Refusal
from node.ledger.audit import payload_of
from node.ledger.contracts import training
from node.ledger.contracts.contract import view
from node.ledger.state import Readable


class Publishes(enum.Enum):
    """What a method's payload owes to this member's rows."""

    NOTHING = enum.auto()
    """Coordination, with reasons from a fixed list."""
    DECISION = enum.auto()
    """A person's own words, consent or withdrawal, with the counts, columns and levels that the command shows."""
    INPUT = enum.auto()
    """A commitment to an input, with its score. It is signed only while the permit allows inputs."""
    RESULT = enum.auto()
    """The digest of a sum or model. It is signed only until the permit is stopped."""
    GATED = enum.auto()
    """The outcome of work that has passed the gate: an envelope's digest, a task's report, a veto or a deferral."""


_DECLARED: Final = {
    Publishes.NOTHING: {
        "access": "fetch",
        "evidence": "report",
        "membership": "present ready recovered",
        "replicas": "hold drop",
        "resources": "lend renew",
        "tasks": "judge decline",
        "training": "present late missing pass-on unable unable-to-unmask end-query",
    },
    Publishes.DECISION: {
        "access": "request grant refuse revoke cancel",
        "agreements": "draft sign withdraw",
        "linkages": "propose approve refuse stop",
        "membership": "support upgrade withdraw leave contact",
        "privacy": "set-budget set-person-budget remove-budget release-key withhold-key",
        "replicas": "replicate release",
        "resources": "offer apply offer-with-bandwidth apply-with-bandwidth release",
        "rules": "deploy upgrade",
        "schemas": "register",
        "sharing": "register authorize unauthorize share",
        "studies": "propose propose-described propose-private approve add-levels refuse withdraw allow-without ask "
        "ask-private refresh",
        "tasks": "propose stop",
        "training": "propose-job propose propose-patient propose-with-leaves propose-with-aggregation "
        "propose-with-early-start start withdraw approve approve-secure approve-signed refuse stop",
    },
    Publishes.INPUT: {"training": "commit commit-judged commit-from commit-masked commit-selected"},
    Publishes.RESULT: {"training": "prepared reduced have finish checkpoint checkpoint-withheld"},
    Publishes.GATED: {"access": "seal", "studies": "defer", "tasks": "take", "training": "leave"},
}
METHODS: Final = {
    (contract, method): publishes
    for publishes, contracts in _DECLARED.items()
    for contract, methods in contracts.items()
    for method in methods.split()
}
_OUTPUTS: Final[dict[Publishes | None, Output]] = {Publishes.INPUT: Output.INPUT, Publishes.RESULT: Output.RESULT}


def why_not_signed(
    journal: Journal, policy: EgressPolicy, state: Readable, body: TransactionBody, now_ms: int
) -> Refusal | None:
    """Why this member may not publish a call that is derived from its rows; None for any other call."""
    output = _OUTPUTS.get(METHODS.get((body.contract, body.method)))
    if output is None or (call := payload_of(body.contract, body.method, body.payload)) is None:
        return None
    while hasattr(call, "commit"):
        call = call.commit
    job = training.job(view(state, training.CONTRACT), call.job)
    return Refusal.NO_PERMIT if job is None else why_not_sent(journal, policy, job, output, now_ms)
