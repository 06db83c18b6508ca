"""Reads the ledger's claims for the status, without comparing every grant again after each block of a job.

Only the display depends on this. The gate checks a grant itself for every chunk.
"""

from dataclasses import dataclass
from typing import Final

from node.app.consent.entries.shown import Shown
from node.app.consent.lifecycle.overview import claims_of
from node.app.consent.lifecycle.pending import PendingState
from node.app.consent.lifecycle.withdrawals import Stored
from node.base.ports import Writes
from node.base.types import OrgId
from node.core.permits import Journal, Kind, Permit
from node.ledger.contracts import access, agreements, sharing
from node.ledger.contracts.contract import touches

_CONTRACTS: Final = (access.NAME, agreements.NAME, sharing.NAME)
"""Those on which a grant may depend."""


@dataclass(frozen=True, slots=True)
class _Agreed:
    """When the journal last had all the grants that the ledger shows."""

    journal: Journal
    length: int
    withdrawals: list[Stored]


class ClaimReader:
    """It must be told of every block."""

    def __init__(self, org: OrgId, pending: PendingState) -> None:
        self._org = org
        self._pending = pending
        self._agreed: _Agreed | None = None
        self._told: object = None
        """The revision of the state after the last block that `on_block` got."""

    def on_block(self, writes: Writes | None) -> None:
        """Note whether a block may have changed a grant."""
        self._told = self._pending.committed.revision
        if touches(writes, *_CONTRACTS):
            self._agreed = None

    def read(self, journal: Journal) -> list[Permit] | None:
        """The same as `claims_of`."""
        length = journal.length
        without = (Kind.GRANT,) if self._grants_agree(journal) else ()
        claims = claims_of(Shown(self._org, self._pending, journal), without)
        self._agreed = None
        if claims is not None and all(claim.name.kind is not Kind.GRANT for claim in claims):
            self._agreed = _Agreed(journal, length, list(self._pending.stored))
        return claims

    def _grants_agree(self, journal: Journal) -> bool:
        agreed = self._agreed
        if agreed is None or self._told != self._pending.committed.revision:
            return False
        if journal is not agreed.journal or self._pending.stored != agreed.withdrawals:
            return False
        return all(name.kind is not Kind.GRANT for name in journal.names_since(agreed.length))
