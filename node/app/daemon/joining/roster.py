"""Reports the roster with its code, which the operators compare to show that they are in the same network."""

from collections.abc import Callable, Mapping
from typing import Any

import structlog

from node.app.daemon.joining.admission import Admission
from node.app.formats.invites import roster_code
from node.base.ports import StateReader, Writes
from node.base.types import Digest, Height, OrgId, PublicKey
from node.edge.rpc import shapes
from node.engine.capability import Capability
from node.ledger.contracts import membership
from node.ledger.contracts.contract import touches, view
from node.ledger.system import quorums

log = structlog.get_logger()


def read_roster(chain: Digest, state: StateReader) -> shapes.Roster:
    """All organisations that may connect or vote. Candidates count, so the code stays when they begin to vote."""
    entries = view(state, membership.NAME)
    connecting = {org for org, _ in membership.statuses(entries) if membership.may_connect(entries, org)}
    keys = {}
    for org in sorted(connecting | quorums(state).next.keys.keys()):
        card = membership.card_of(entries, org)
        # Only a forged state has a voter without a card, and it must not be hidden.
        keys[org] = PublicKey(bytes(32)) if card is None else card.body.organisation_key
    return {"orgs": list(keys), "code": roster_code(chain, keys)}


class RosterReport(Capability):
    """Puts the roster into the status, and into the log when it changes."""

    def __init__(
        self, org: OrgId, chain: Digest, state: StateReader, admission: Admission, is_behind: Callable[[], bool]
    ) -> None:
        self._chain = chain
        self._state = state
        self._admission = admission
        self._is_behind = is_behind
        self._log = log.bind(org=org)
        self._roster: shapes.Roster | None = None
        self._logged: shapes.Roster | None = None

    def on_block(self, height: Height, writes: Writes | None) -> None:
        if touches(writes, membership.NAME):
            self._roster = None
        is_logged = self._roster is not None and self._roster == self._logged
        if is_logged or self._is_behind() or not self._admission.is_complete:
            return
        roster = self._read()
        if roster != self._logged:
            self._logged = roster
            self._log.info("roster", members=", ".join(roster["orgs"]), code=roster["code"])

    def status(self) -> Mapping[str, Any]:
        return {"roster": self._read() if self._admission.is_complete else None}

    def _read(self) -> shapes.Roster:
        if self._roster is None:
            self._roster = read_roster(self._chain, self._state)
        return self._roster
