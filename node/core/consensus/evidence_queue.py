"""Staggers reports of equivocation, so that not all members submit the same evidence at once.

Members take turns one second apart, in an order that rotates with the height. Once one report is final, the others drop
theirs.
"""

from collections.abc import Callable
from dataclasses import dataclass

from node.base.types import Height, Instant, MemberSet, OrgId, Statement

STAGGER_MS = 1_000
"""Time between two members' turns. A report is usually final by then."""
AGAIN_MS = 30_000
"""A report that is not on the ledger after this long is submitted again."""
ATTEMPTS_MAX = 3

IsNamed = Callable[[OrgId, Height], bool]
"""Whether the ledger records a fault of the organisation at this height or above."""


@dataclass(slots=True)
class _PendingProof:
    first: Statement
    second: Statement
    due_ms: int
    attempts: int = 0


class EvidenceQueue:
    """Proofs that this member has not reported yet, at most one for each accused member."""

    def __init__(self, org: OrgId, is_named: IsNamed) -> None:
        self._org = org
        self._is_named = is_named
        self._waiting: dict[OrgId, _PendingProof] = {}

    @property
    def wake_at(self) -> int | None:
        """When `take_due` will return a proof, in `mono_ms`."""
        return min(waiting.due_ms for waiting in self._waiting.values()) if self._waiting else None

    def add(self, first: Statement, second: Statement, members: MemberSet, now: Instant) -> None:
        """Add a proof, to be reported when it is this member's turn."""
        if first.org in self._waiting or self._is_named(first.org, first.height):
            return
        witnesses = [org for org in members.orgs if org != first.org]
        if self._org not in witnesses:
            return
        turn = (witnesses.index(self._org) - first.height) % len(witnesses)
        self._waiting[first.org] = _PendingProof(first, second, now.mono_ms + turn * STAGGER_MS)

    def take_due(self, now: Instant) -> list[tuple[Statement, Statement]]:
        """The proofs to report now. Those that are on the ledger are dropped."""
        due: list[tuple[Statement, Statement]] = []
        for org, waiting in list(self._waiting.items()):
            if self._is_named(org, waiting.first.height) or waiting.attempts >= ATTEMPTS_MAX:
                del self._waiting[org]
            elif waiting.due_ms <= now.mono_ms:
                waiting.due_ms = now.mono_ms + AGAIN_MS
                waiting.attempts += 1
                due.append((waiting.first, waiting.second))
        return due
