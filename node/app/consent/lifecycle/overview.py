"""What people see of the journal: each permit with its state, and what waits for their confirmation."""

from collections.abc import Container, Iterator
from dataclasses import dataclass
from typing import Final, Literal

from node.app.consent.entries.approvals import REFOUNDED
from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.unconfirmed import unconfirmed
from node.app.text.words import word
from node.base.messages import Message
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Name, Permit, Refusal, Stop, gate
from node.core.permits.journal import FINISHED
from node.ledger.contracts.training import JobState, JobView
from node.ledger.system import HEAD_KEY

State = Literal["active", "unconfirmed", "stopped", "expired", "ended"]

MALFORMED: Final = (ValueError, LookupError, AssertionError, ArithmeticError, AttributeError, TypeError)
"""What the contracts' readers raise for a forged state, since they assume that the contracts wrote it."""
UNREADABLE: Final = Message.of(
    "cannot tell what waits for confirmation, because the ledger is damaged or forged; nothing unconfirmed takes "
    "effect. Check it with: {lepton chain verify}"
)
_LOCAL_BARS: Final = (Kind.MEMBER, Kind.AUTOMATIC, Kind.OMISSION)
"""The ledger never learns of their stops, so it goes on showing them."""
_STOPPED_TOGETHER: Final = (Kind.JOB, Kind.QUERY, Kind.PROPOSAL)


@dataclass(frozen=True, slots=True)
class Item:
    """A permit of the journal, or one that only the ledger claims."""

    permit: Permit
    state: State


def claims_of(shown: Shown, without: Container[Kind] = ()) -> list[Permit] | None:
    """What the ledger shows but the journal lacks; None if the state is malformed."""
    try:
        return [] if shown.state.get(HEAD_KEY) is None else unconfirmed(shown, without)
    except MALFORMED:
        return None


def undecided(journal: Journal, claims: list[Permit]) -> list[Permit]:
    """The claims that wait for a person. Consent that the ledger has revived after a stop is among them."""
    return [claim for claim in claims if claim.name.kind not in _LOCAL_BARS or journal.stop(claim.name) is None]


def items_of(journal: Journal, claims: list[Permit], now_ms: int) -> Iterator[Item]:
    """The undecided claims, and then the journal's names. A name is in both if the ledger shows other terms."""
    for claim in undecided(journal, claims):
        yield Item(claim, "unconfirmed")
    for permit in journal.permits(stopped=True):
        yield Item(permit, state_of(journal, permit, now_ms))
    for stop in journal.stops():
        if journal.last(stop.name) is None and stop.name.kind not in _STOPPED_TOGETHER:
            yield Item(never_permitted(journal, stop.name), "stopped")


def state_of(journal: Journal, permit: Permit, now_ms: int) -> State:
    """The state of one of the journal's permits, as the gate sees it."""
    refusal = gate.why_ended(journal, permit.name, now_ms)
    if refusal is Refusal.EXPIRED:
        return "ended" if permit.expires_ms == FINISHED else "expired"
    if refusal is not None or stop_of(journal, permit.name) is not None:
        return "stopped"
    if permit.name.kind is Kind.BUDGET and permit.limit is None:
        return "ended"
    return "active"


def stop_of(journal: Journal, name: Name) -> Stop | None:
    """The stop that has ended a permit. To the gate, a stopped budget is one with a limit of 0."""
    if name.kind is not Kind.BUDGET:
        return journal.stop(name)
    budget = journal.last(name)
    if budget is None or budget.limit != 0:
        return None
    return next((entry for entry in reversed(journal.history(name)) if isinstance(entry, Stop)), None)


def withdrawal_stop(journal: Journal, name: Name) -> Stop | None:
    """The stop of a job or study, unless a refounding has ended it for everyone."""
    stop = journal.stop(name)
    return None if stop is None or stop.reason == REFOUNDED else stop


def is_stopped_job(journal: Journal, job: JobView) -> bool:
    """Whether this member has stopped a job, although the job's state on the ledger doesn't say so."""
    if job.state not in (JobState.PROPOSED, JobState.PREPARING, JobState.TRAINING, JobState.DONE):
        return False
    return is_stopped_work(journal, Name.of(Kind.JOB, job.id), is_done=job.state is JobState.DONE)


def is_stopped_work(journal: Journal, name: Name, *, is_done: bool) -> bool:
    """Whether this member has stopped a job, query or task that the ledger shows as open, or as done."""
    permit = journal.last(name)
    has_ended = permit is not None and permit.expires_ms == FINISHED
    return withdrawal_stop(journal, name) is not None or (has_ended and not is_done)


def stopped_contracts(journal: Journal) -> set[str]:
    """This member's access contracts, as `owner/name`, that have a stopped version and none in force.

    An upgrade stops the earlier versions too, so a stop alone doesn't close a contract.
    """
    stopped = set()
    for stop in journal.stops():
        if stop.name.kind is Kind.RULE:
            contract, _, _version = stop.name.subject.rpartition(" ")
            stopped.add(contract)
    return stopped - {rule.family for rule in journal.permits(Kind.RULE)}


def label_of(name: Name) -> str:
    """Such as `grant 5be1c0de`. It has no text that another member could choose."""
    return Message(word(name.kind.name.lower()), f" {name.id[:8]}")


def never_permitted(journal: Journal, name: Name) -> Permit:
    """What stands for a name that has only a stop."""
    if name.kind is not Kind.AUTOMATIC:
        return Permit(name, "never permitted")
    data, _, org = name.subject.rpartition(" ")
    return Permit(name, "grants by access rules", data=(data,), recipients=journal.recipients([OrgId(org)]))
