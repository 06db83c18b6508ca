"""The ledger, with only the offer and the leases that this member's journal permits it to lend.

Tasks, replicas and the traffic shaper read this state, so none of them can lend on the ledger's word alone.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from node.app.consent.entries.offers import (
    current_terms,
    offer_name,
    offer_versions,
    shown_terms,
    uncovered_leases,
)
from node.app.consent.lifecycle.store import JournalFile
from node.base.codec import encode
from node.base.ports import Clock, StateReader
from node.base.top_levels import TopLevels
from node.base.types import OrgId
from node.core.permits import Journal
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount
from node.ledger.overlay import Overlay
from node.ledger.state import Readable

_PREFIX: Final = f"{resources.NAME}/".encode()


class LendingState:
    """Implements `StateReader`, but must not be used for proofs. Reading the resources contract raises `OSError`."""

    def __init__(self, org: OrgId, state: StateReader, journal: JournalFile, clock: Clock) -> None:
        self._org = org
        self._state = state
        self._journal = journal
        self._clock = clock
        self._permitted: tuple[object, Readable] | None = None

    @property
    def revision(self) -> object:
        return self._state.revision

    @property
    def top_levels(self) -> TopLevels:
        return self._state.top_levels

    def page(self, number: int) -> bytes | None:
        return self._state.page(number)

    def get(self, key: bytes) -> bytes | None:
        return self._state_for(key).get(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._state_for(prefix).scan(prefix)

    def _state_for(self, key: bytes) -> Readable:
        if not key.startswith(_PREFIX):
            return self._state
        journal = self._journal.read()
        now_ms = self._clock.now().wall_ms
        moment = (self._state.revision, journal.length, now_ms // 1000)
        if self._permitted is None or self._permitted[0] != moment:
            self._permitted = moment, permitted_lending(self._state, journal, self._org, now_ms)
        return self._permitted[1]


def permitted_lending(state: Readable, journal: Journal, org: OrgId, now_ms: int) -> Readable:
    """The state without an offer that differs from the journal's. A lease that the journal doesn't cover is empty."""
    overlay = Overlay(state)
    own = current_terms(journal, org)
    is_unconfirmed = shown_terms(state, org) not in (None, own)
    is_closed = own is not None and not own.offer.is_open(now_ms)
    if is_unconfirmed or is_closed:
        overlay.delete(_key(f"offer/{org}"))
    if own is not None:
        overlay.put(_key(f"bandwidth/offer/{org}"), encode(own.bandwidth))
    stop = journal.stop(offer_name(org))
    for id_, lease in uncovered_leases(view(state, resources.NAME), org, offer_versions(journal, org), now_ms):
        # A restored journal may have a stop, and lack the offer that followed it.
        is_stopped = stop is not None and lease.since_ms <= stop.time_ms
        may_be_confirmed = is_unconfirmed and not is_stopped
        # The lender releases an expired lease, which a later confirmation could not undo.
        until_ms = lease.until_ms if may_be_confirmed else 0
        overlay.put(_key(f"lease/{id_.hex()}"), encode(replace(lease, amount=Amount(), until_ms=until_ms)))
        overlay.delete(_key(f"bandwidth/lease/{id_.hex()}"))
    return overlay


def _key(name: str) -> bytes:
    return _PREFIX + name.encode()
