"""Finds the grants for which the ledger and the journal must be compared again, so that a block costs what it changes.

Nothing is served on its word: the gate checks the grant itself for every chunk.
"""

import math
import re
from collections.abc import Iterable, Sequence
from typing import Final

from node.app.consent.entries.shown import id_in
from node.app.consent.lifecycle.withdrawals import Stored
from node.base.ports import Writes
from node.base.types import Digest
from node.core.permits import Journal, Kind, Permit
from node.ledger.contracts import agreements
from node.ledger.contracts.contract import touches

_KEY_OF_GRANT: Final = re.compile(rb"(?:access/(?:request|terms|open/.+)|sharing/authorization)/([0-9a-f]{64})")
_AUTHORIZED: Final = b"sharing/grant/"
"""These keys name a data set and a member, but no grant."""
_SHARED_KINDS: Final = (Kind.AGREEMENT, Kind.RULE)
"""Any grant may depend on such a permit."""


class ChangedGrants:
    """A set of ids that is None stands for all grants."""

    def __init__(self) -> None:
        self._ids: set[Digest] | None = None
        self._journal: Journal | None = None
        self._length = 0
        self._withdrawals: list[Stored] = []
        self._next_end_ms = math.inf

    def on_block(self, writes: Writes | None) -> None:
        """Note the grants that a block touches."""
        if writes is None or touches(writes, agreements.NAME):
            self._ids = None
            return
        for key, _ in writes.state:
            if key.startswith(_AUTHORIZED):
                self._ids = None
            elif match := _KEY_OF_GRANT.fullmatch(key):
                self._add(id_in(match[1].decode()))

    def due(self, journal: Journal, withdrawals: Sequence[Stored], time_ms: int) -> frozenset[Digest] | None:
        """The grants that a block, the journal, a pending withdrawal or an end date has changed since `settle`."""
        if journal is not self._journal or list(withdrawals) != self._withdrawals or time_ms >= self._next_end_ms:
            self._ids = None
        length = journal.length
        if self._ids is not None:
            self._follow_journal(journal, time_ms)
        self._journal = journal
        self._length = length
        self._withdrawals = list(withdrawals)
        if self._ids is not None:
            return frozenset(self._ids)
        self._next_end_ms = math.inf
        for permit in journal.permits(Kind.GRANT, Kind.AGREEMENT):
            self._note_end(permit, time_ms)
        return None

    def settle(self, unsettled: Iterable[Digest]) -> None:
        """The due grants have been checked, and only these need another check before they change."""
        self._ids = set(unsettled)

    def _follow_journal(self, journal: Journal, time_ms: int) -> None:
        for name in journal.names_since(self._length):
            if name.kind in _SHARED_KINDS:
                self._ids = None
            elif name.kind is Kind.GRANT:
                self._add(id_in(name.subject))
                self._note_end(journal.last(name), time_ms)

    def _add(self, id_: Digest) -> None:
        if self._ids is not None:
            self._ids.add(id_)

    def _note_end(self, permit: Permit | None, time_ms: int) -> None:
        if permit is not None and permit.expires_ms is not None and permit.expires_ms > time_ms:
            self._next_end_ms = min(self._next_end_ms, permit.expires_ms)
