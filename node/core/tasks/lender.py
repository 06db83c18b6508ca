"""Decides when this member grants, confirms and releases leases, and when it reports an absent provider."""

from collections.abc import Collection
from dataclasses import dataclass, field

from node.base.types import Digest, OrgId
from node.core.tasks.worker import Submission
from node.ledger.contracts import resources
from node.ledger.contracts.contract import View, view
from node.ledger.contracts.resources import Amount, Heartbeat, Lease, Lend, Release, ReportAbsent, Waiting
from node.ledger.contracts.resources.presence import HEARTBEAT_MS, needs_heartbeats, next_report_ms, presence
from node.ledger.contracts.resources.types import APPLICATIONS_MAX
from node.ledger.state import Readable

IDLE_MS = 15 * 60_000
"""A compute lease is released after this long without running an item, for example because its holder is gone."""
RESEND_MS = 20_000
"""The least time between two heartbeats or reports, which would pile up while the network has no quorum."""


@dataclass(slots=True)
class Lender:
    """A member in its role as a resource provider, and as the holder of leases."""

    org: OrgId
    _used_ms: dict[Digest, int] = field(default_factory=dict)
    """When each lease last ran an item."""
    _online_since_ms: int | None = None
    _resend_ms: int = 0

    def poll(self, ledger: Readable, busy: Collection[Digest], *, time_ms: int) -> list[Submission]:
        """Return the transactions to submit. `busy` lists the leases that have running items."""
        book = view(ledger, resources.NAME)
        # First, so that a lease which is released after a restart earns nothing for the time offline.
        calls = self._presence_calls(book, time_ms)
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

    def _presence_calls(self, book: View, time_ms: int) -> list[Submission]:
        """The heartbeat and the reports of absent providers that are due."""
        if self._online_since_ms is None:
            self._online_since_ms = time_ms
        if time_ms < self._resend_ms:
            return []
        calls, heard_ms = [], []
        for id_, lease in resources.all_lent(book):
            if (last := presence(book, id_)) is None:
                continue
            if lease.provider == self.org and needs_heartbeats(lease):
                heard_ms.append(last.heard_ms)
            if lease.holder == self.org and next_report_ms(lease, last) <= time_ms:
                calls.append(Submission("report-absent", ReportAbsent(id_), resources.NAME))
        if heard_ms and min(heard_ms) < max(self._online_since_ms, time_ms - HEARTBEAT_MS):
            calls.append(Submission("heartbeat", Heartbeat(self._online_since_ms), resources.NAME))
        if calls:
            self._resend_ms = time_ms + RESEND_MS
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
