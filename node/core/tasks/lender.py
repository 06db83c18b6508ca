"""Decides when this member grants and releases leases on its machines."""

from collections.abc import Collection
from dataclasses import dataclass, field

from node.base.types import Digest, OrgId
from node.core.tasks.worker import Submission
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount, Lease, Lend, Release, Waiting
from node.ledger.contracts.resources.types import APPLICATIONS_MAX
from node.ledger.state import Readable

IDLE_MS = 15 * 60_000
"""A compute lease is released after this long without running an item, for example because its holder is gone."""


@dataclass(slots=True)
class Lender:
    """A member in its role as a resource provider."""

    org: OrgId
    _used_ms: dict[Digest, int] = field(default_factory=dict)
    """When each lease last ran an item."""

    def poll(self, ledger: Readable, busy: Collection[Digest], *, time_ms: int) -> list[Submission]:
        """Return the transactions to submit. `busy` lists the leases that have running items."""
        book = view(ledger, resources.NAME)
        calls = []
        leases = dict(resources.lent(book, self.org))
        self._used_ms = {id_: time_ms if id_ in busy else self._used_ms.get(id_, time_ms) for id_ in leases}
        for id_, lease in leases.items():
            reason = self._why_over(id_, lease, time_ms)
            if reason is not None and id_ not in busy:
                calls.append(Submission("release", Release(id_, reason), resources.NAME))
        eligible = [
            Waiting(id_, application.holder, application.asked_ms)
            for id_, application in resources.waiting(book)
            if application.until_ms > time_ms
            and resources.why_not_lent(book, self.org, application, time_ms, resources.leased_bandwidth(book, id_))
            is None
        ]
        if eligible:
            oldest = resources.next_of(book, eligible, time_ms, by_age=True)
            by_priority = sorted(eligible, key=lambda candidate: resources.rank(book, candidate, time_ms))
            candidates = tuple(dict.fromkeys([oldest.id, *(candidate.id for candidate in by_priority)]))[
                :APPLICATIONS_MAX
            ]
            calls.append(Submission("lend", Lend(candidates), resources.NAME))
        return calls

    def _why_over(self, id_: Digest, lease: Lease, time_ms: int) -> str | None:
        if lease.why:
            return f"the holder ended the lease: {lease.why}"[:300]
        if lease.until_ms <= time_ms:
            # The member's journal empties a lease that it doesn't cover.
            return "the provider does not offer this" if lease.amount == Amount() else "the lease expired"
        if lease.amount.cpu and self._used_ms[id_] + IDLE_MS <= time_ms:
            return f"the lease was idle for {IDLE_MS // 60_000} minutes"
        return None
