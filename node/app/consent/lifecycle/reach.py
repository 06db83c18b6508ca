"""Who can use a permit now. It puts the smallest new use to the gate, so that reports cannot disagree with that."""

import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from typing import Final

from node.app.consent.entries.access_rules import admits, may_allow
from node.app.consent.entries.approvals import options_of
from node.app.consent.entries.grant_terms import stated_terms
from node.base.types import OrgId
from node.core.permits import EgressPolicy, Journal, Kind, Name, Output, Permit, Recipient, Refusal, Use, gate
from node.core.permits.slots import SlotKey
from node.core.permits.status import USABLE, DataStatus

_UNUSED_SLOT: Final = SlotKey("")


@dataclass(frozen=True, slots=True)
class Reach:
    """The gate's answers at one time. Nothing is written."""

    journal: Journal
    policy: EgressPolicy
    status_of: Callable[[Name], DataStatus]
    """The status of the data that a permit covers."""
    replaced: Collection[str] = ()
    """The members whose keys on the ledger are not the pinned ones."""
    now_ms: int = field(default_factory=lambda: time.time_ns() // 1_000_000)

    def refusals(self, permit: Permit) -> dict[OrgId, Refusal]:
        """The recipients that get nothing new under one of the journal's permits, each with the reason."""
        refusals = {}
        for org in permit.orgs:
            if refusal := self._refusal(permit, involved(permit, org)):
                refusals[org] = refusal
        return refusals

    def blocks_own_use(self, permit: Permit) -> bool:
        """Whether this member cannot use a job or a study either."""
        return self._refusal(permit, _always_involved(permit)) is not None

    def _refusal(self, permit: Permit, orgs: Collection[OrgId]) -> Refusal | None:
        status = self.status_of(permit.name)
        use = Use(permit.name, permit.terms, output_of(permit), status, tuple(map(self.recipient, orgs)))
        decision = gate.release(self.journal, self.policy, use, _UNUSED_SLOT, b"", self.now_ms, cost=1, queries=1)
        return decision if isinstance(decision, Refusal) else None

    def users(self, *kinds: Kind) -> dict[Name, list[OrgId]]:
        """The permits of these kinds that anyone can use, each with those members."""
        users = {}
        for permit in self.journal.permits(*kinds):
            refusals = self.refusals(permit)
            if orgs := [org for org in permit.orgs if org not in refusals]:
                users[permit.name] = orgs
        return users

    def row_requesters(self, rule: Permit, data: str) -> Iterator[OrgId]:
        """The members that would get the data set's rows if the rule's conditions allowed their request."""
        grant = Permit(rule.name, rule.title, data=(data,))
        for pin in self.journal.permits(Kind.MEMBER):
            (org,) = pin.orgs
            use = Use(grant.name, grant.terms, Output.ROWS, USABLE, pin.recipients)
            may_ask = org not in self.replaced and admits(self.journal, rule, data, org)
            if may_ask and may_allow(rule.terms, org) and gate.why_budgeted(self.journal, grant, use) is None:
                yield org

    def recipient(self, org: OrgId) -> Recipient:
        """It has no key if this member has stopped it, or has not confirmed its keys."""
        if org in self.replaced:
            return Recipient(org, None)
        return Recipient(org, self.journal.pinned_key(org))


def output_of(permit: Permit) -> Output:
    """The most that a permit lets out."""
    if permit.name.kind in (Kind.JOB, Kind.STUDY, Kind.LINKAGE, Kind.REPEAT):
        return Output.INPUT
    if permit.name.kind is Kind.GRANT and permit.terms and stated_terms(permit).releases_rows:
        return Output.ROWS
    return Output.FILE


def involved(permit: Permit, org: OrgId) -> tuple[OrgId, ...]:
    """Whom a use by one recipient reaches: an input goes to all participants or owners."""
    always = _always_involved(permit)
    return tuple(other for other in permit.orgs if other == org or other in always)


def _always_involved(permit: Permit) -> tuple[OrgId, ...]:
    if permit.name.kind in (Kind.JOB, Kind.QUERY):
        return permit.orgs
    if permit.name.kind is Kind.STUDY and permit.options and (study := options_of(permit).study) is not None:
        return tuple(other for other in permit.orgs if other in study.owners)
    return ()
