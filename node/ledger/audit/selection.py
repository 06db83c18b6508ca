"""Selects the transactions that concern a data set or an organisation, including refused ones.

A transaction concerns it if its payload or events name it, or the id of an earlier transaction that concerned it, such
as a request, an agreement, a job or a study. So does the version of an access contract that drops the data set,
because that ends its rules.
"""

import dataclasses
from collections.abc import Iterator, Mapping
from typing import Any

from node.base.codec import DecodeError, decode
from node.base.types import OrgId, Receipt, Transaction, data_owner
from node.ledger.contracts import privacy, rules, studies
from node.ledger.contracts.access import AccessEvent
from node.ledger.contracts.registry import CONTRACTS
from node.ledger.contracts.training import Approve, ApproveSecure, ApproveSigned, JobEvent

AUDITED = ("access", "agreements", "privacy", "replicas", "rules", "sharing", "studies", "training")
"""The contracts whose transactions are about data."""
_JOB_METHODS = (
    "propose-job",
    "propose",
    "propose-patient",
    "propose-with-leaves",
    "propose-with-aggregation",
    "propose-with-early-start",
    "start",
    "approve",
    "approve-secure",
    "approve-signed",
    "refuse",
    "withdraw",
    "stop",
)
LEFT_OUT = "left-out"
"""The event for a member that may no longer use its data when a training round opens."""
_JOB_EVENTS = (LEFT_OUT, "done", "failed")
_EVENTS: Mapping[str, type[Any]] = {"access": AccessEvent, "training": JobEvent}


@dataclasses.dataclass(frozen=True, slots=True)
class Subject:
    """What an audit is about: a data set or an organisation. The other field is empty."""

    data: str
    """`owner/name`."""
    org: str

    def covers(self, data: str, user: str) -> bool:
        """Whether the use of a data set by a member is a use of the subject, or by it."""
        if self.data:
            return data == self.data
        return self.org in (user, data_owner(data))


class Concern:
    """Decides for each transaction, in the chain's order, whether it concerns the subject."""

    def __init__(self, subject: Subject) -> None:
        self._subject = subject
        self._ids: set[bytes] = set()
        self._contracts: set[str] = set()
        """The names of the owner's access contracts that may still list the data set."""
        self.named: set[bytes] = set()
        """Ids that the selected transactions name. The transactions with these ids belong to the audit as well."""

    def takes(self, transaction: Transaction, receipt: Receipt) -> bool:
        """Whether a transaction concerns the subject."""
        body = transaction.body
        payload = audited_payload(transaction, receipt) if body.contract in AUDITED else None
        named = _Named(transaction, payload, receipt)
        is_upgrade = _is_owners_upgrade(self._subject, transaction, receipt)
        is_later_version = is_upgrade and payload is not None and payload.rules.name in self._contracts
        if not is_later_version and not self._is_about(transaction, receipt, named):
            return False
        self.named |= named.ids
        if receipt.accepted:
            self._ids.add(transaction.id)
            if isinstance(payload, Approve):
                self._ids.add(payload.job)
            if isinstance(payload, studies.Approve):
                self._ids.add(payload.study)
            if isinstance(payload, rules.Deploy | rules.Upgrade):
                self._follow_contract(body.org, payload)
        return True

    def _follow_contract(self, org: OrgId, call: rules.Deploy | rules.Upgrade) -> None:
        """A scheduled version can still be replaced, so only one that applies at once ends the contract's part."""
        is_scheduled = isinstance(call, rules.Upgrade) and call.from_height != 0
        if self._subject.data in own_data(org, call):
            self._contracts.add(call.rules.name)
        elif not is_scheduled:
            self._contracts.discard(call.rules.name)

    def _is_about(self, transaction: Transaction, receipt: Receipt, named: _Named) -> bool:
        body = transaction.body
        # Before its protocol version, a contract is unknown, and releases without it must select the same.
        if body.contract not in AUDITED or receipt.code == "unknown-contract":
            return False
        if body.contract == "training":
            # The last approval of a job starts it, and may leave out a member that uses the subject's data.
            if any(event.name in _JOB_EVENTS and job_of(event.body) in self._ids for event in receipt.events):
                return True
            if settlements(self._subject, receipt):
                return True
            if body.method not in _JOB_METHODS:
                return False
        if self._subject.data:
            if named.data:
                return self._subject.data in named.data
            return bool(named.ids & self._ids)
        owners = {data_owner(data) for data in named.data}
        return self._subject.org in {body.org, *named.texts, *owners} or bool(named.ids & self._ids)


class _Named:
    """The data sets, organisations and ids that a transaction names."""

    def __init__(self, transaction: Transaction, payload: Any, receipt: Receipt) -> None:
        body = transaction.body
        values = [payload, *(event_of(event.contract, event.body) for event in receipt.events)]
        leaves = [leaf for value in values for leaf in _leaves(value)]
        self.texts = {leaf for _, leaf in leaves if isinstance(leaf, str)}
        self.ids = {leaf for _, leaf in leaves if isinstance(leaf, bytes) and len(leaf) == 32}
        # Use only fields called `data`: free text of the form owner/name must not count as a data set.
        named = {leaf for name, leaf in leaves if name == "data" and isinstance(leaf, str)}
        self.data = {text for text in named if data_owner(text) is not None} | own_data(body.org, payload)


def _is_owners_upgrade(subject: Subject, transaction: Transaction, receipt: Receipt) -> bool:
    """Whether the owner of the audited data set has upgraded one of its access contracts."""
    body = transaction.body
    is_upgrade = receipt.accepted and (body.contract, body.method) == (rules.NAME, "upgrade")
    return is_upgrade and body.org == data_owner(subject.data)


def settlements(subject: Subject, receipt: Receipt) -> list[privacy.Settlement]:
    """The refunds of unused rounds in a receipt that concern the subject."""
    events = (event for event in receipt.events if (event.contract, event.name) == (privacy.NAME, privacy.SETTLED))
    return [
        settlement
        for settlement in (decode(privacy.Settlement, event.body) for event in events)
        if subject.data == settlement.data or subject.org in (settlement.org, data_owner(settlement.data))
    ]


def own_data(org: OrgId, payload: Any) -> set[str]:
    """Data sets that a payload names without their owner, who is the caller."""
    rule_set = getattr(payload, "rules", None)
    if rule_set is not None:
        return {f"{org}/{name}" for name in rule_set.data}
    has_own_name = hasattr(payload, "commitment") and hasattr(payload, "name")
    return {f"{org}/{payload.name}"} if has_own_name else set()


def audited_payload(transaction: Transaction, receipt: Receipt) -> Any:
    """The part of a transaction's payload that an audit reads; None if there is none."""
    body = transaction.body
    payload = payload_of(body.contract, body.method, body.payload)
    # Before protocol 6, releases without its methods and encodings must derive the same audit.
    if body.contract in ("access", "agreements", "rules") and receipt.code in ("unknown-method", "bad-payload"):
        return None
    is_unknown = receipt.code in ("unknown-method", "unknown-contract")
    proposals = studies.DescribedTerms | studies.PrivateTerms
    if is_unknown and isinstance(
        payload, privacy.SetPersonBudget | studies.AllowWithout | studies.AskPrivate | proposals
    ):
        # Before its protocol version, the method is unknown, and releases without it must derive the same audit.
        return None
    if isinstance(payload, proposals):
        return payload.terms
    return payload.budget if isinstance(payload, privacy.SetPersonBudget) else payload


def payload_of(contract: str, method: str, payload: bytes) -> Any:
    """A call's decoded payload; None if its contract or method is unknown, or it cannot be decoded."""
    definition = CONTRACTS[contract].methods.get(method) if contract in CONTRACTS else None
    if definition is None:
        return None
    try:
        decoded = decode(definition.payload, payload)
    except DecodeError:
        return None
    # The key of a secure job says nothing about the use of data.
    return decoded.approve if isinstance(decoded, ApproveSecure | ApproveSigned) else decoded


def event_of(contract: str, body: bytes) -> Any:
    """The decoded body of an event; None if it does not concern data."""
    kind = _EVENTS.get(contract)
    try:
        return None if kind is None else decode(kind, body)
    except DecodeError:
        return None


def job_of(body: bytes) -> bytes:
    """The job of an event of the contract `training`; empty for another event."""
    event = event_of("training", body)
    return b"" if event is None else event.job


def _leaves(value: Any, name: str = "") -> Iterator[tuple[str, Any]]:
    """All simple values in nested dataclasses and tuples, each with the name of its field."""
    if dataclasses.is_dataclass(value):
        for field in dataclasses.fields(value):
            yield from _leaves(getattr(value, field.name), field.name)
    elif isinstance(value, tuple):
        for item in value:
            yield from _leaves(item, name)
    else:
        yield name, value
