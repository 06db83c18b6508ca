"""Reports the roster with its code, which the operators compare to show that they are in the same network.

Cards are public, so a former quorum can sign a second history with the same names and keys. The code therefore also
covers the block that last changed the voters: only a quorum of the current voters can continue that block. Every member
stores its header, because pruning keeps headers, and a snapshot's trust path has that of each change.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import structlog

from node.app.daemon.joining.admission import Admission
from node.app.daemon.joining.invites import roster_code
from node.app.daemon.queries.membership import standing_of
from node.base.codec import DecodeError
from node.base.ports import ChainReader, StateReader, Store, Writes
from node.base.types import ZERO_DIGEST, Digest, Height, OrgId, PublicKey
from node.edge.rpc import shapes
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view
from node.ledger.system import SET_PREFIX, last_set_change, quorums

log = structlog.get_logger()


def read_roster(chain: Digest, state: StateReader, blocks: ChainReader) -> shapes.Roster:
    """All organisations that may connect or vote. Raises `OSError`."""
    entries = view(state, membership.NAME)
    connecting = {org for org, _ in membership.statuses(entries) if membership.may_connect(entries, org)}
    keys = {}
    for org in sorted(connecting | quorums(state).next.keys.keys()):
        card = membership.card_of(entries, org)
        # Only a forged state has a voter without a card, and it must not be hidden.
        keys[org] = PublicKey(bytes(32)) if card is None else card.body.organisation_key
    return {"orgs": list(keys), "code": roster_code(chain, _last_change(chain, state, blocks), keys)}


def _last_change(chain: Digest, state: StateReader, blocks: ChainReader) -> Digest:
    """The digest of the block that last changed the voters, or of the genesis if none has."""
    height = last_set_change(state)
    if height is None:
        return chain
    certified = blocks.certified_header(height)
    # Only a forged state names a change that its trust path lacks.
    return ZERO_DIGEST if certified is None else certified.header.digest


def _names_voters(writes: Writes) -> bool:
    return any(key.startswith(SET_PREFIX) for key, _ in writes.state)


class RosterReport(Capability):
    """Puts the roster and this member's standing into the status, and logs each new roster."""

    def __init__(
        self, org: OrgId, chain: Digest, store: Store, admission: Admission, is_behind: Callable[[], bool]
    ) -> None:
        self._org = org
        self._chain = chain
        self._store = store
        self._admission = admission
        self._is_behind = is_behind
        self._log = log.bind(org=org)
        self._roster: shapes.Roster | None = None
        self._logged: shapes.Roster | None = None

    def on_block(self, height: Height, writes: Writes | None) -> None:
        # The voters can change in a later block than the membership does.
        if writes is None or touches(writes, membership.NAME) or _names_voters(writes):
            self._roster = None
        is_logged = self._roster is not None and self._roster == self._logged
        if is_logged or self._is_behind() or not self._admission.is_complete:
            return
        roster = self._read()
        if roster is not None and roster != self._logged:
            self._logged = roster
            self._log.info("roster", members=", ".join(roster["orgs"]), code=roster["code"])

    def status(self) -> Mapping[str, Any]:
        return {"roster": self._read() if self._admission.is_complete else None, "standing": self._standing()}

    def _standing(self) -> str | None:
        try:
            return standing_of(view(self._store.state, membership.NAME), self._org)
        except OSError, DecodeError:
            return None  # The status must stay readable, because it reports the damaged ledger.

    def _read(self) -> shapes.Roster | None:
        if self._roster is None:
            # A damaged old block must not stop the member. The scrubber reports it.
            with suppress(OSError):
                self._roster = read_roster(self._chain, self._store.state, self._store.chain)
        return self._roster
