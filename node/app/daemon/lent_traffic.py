"""Decides which traffic this member carries for others, and how much bandwidth its offer and leases give it."""

from typing import Any

from node.base.ports import Clock, StateReader
from node.base.types import Digest, OrgId, data_owner
from node.engine.exchange import Direction, Shaper, Share
from node.engine.tasks.requests import TaskInput, TaskResult, TaskResultFile
from node.engine.transfer.requests import ChunksRequest, Keeping
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view
from node.ledger.system import later_ms

BYTES_PER_MBIT = 125_000


class LentTraffic:
    """The inputs and results of other members' tasks, and the replicas of their data sets."""

    def __init__(self, org: OrgId, state: StateReader, clock: Clock) -> None:
        self._org = org
        self._state = state
        self._clock = clock
        self.shaper = Shaper(self._share_of)

    def pool_of(self, holder: OrgId) -> str:
        """The pool under which a member's traffic is shown: one of its leases, or the open offer."""
        leases = self._leases(holder)
        return max(leases, key=leases.__getitem__).hex() if leases else "others"

    def _share_of(self, peer: OrgId, request: Any, direction: Direction) -> Share | None:
        holder = _holder(peer, request, direction)
        if holder is None or holder == self._org:
            return None
        if reserved := sum(self._leases(holder).values()):
            return Share(holder, reserved * BYTES_PER_MBIT, is_reserved=True)
        book = view(self._state, resources.NAME)
        if not resources.offered_bandwidth(book, self._org).total_mbit_s:
            return Share(holder, None, is_reserved=False)
        rest = max(resources.free_bandwidth(book, self._org), resources.BANDWIDTH_MBIT_S_MIN)
        return Share(holder, rest * BYTES_PER_MBIT, is_reserved=False)

    def _leases(self, holder: OrgId) -> dict[Digest, int]:
        """The bandwidth of each of a member's current leases here."""
        book, now_ms = view(self._state, resources.NAME), later_ms(self._state, self._clock.now().wall_ms)
        return {
            id_: resources.leased_bandwidth(book, id_)
            for id_, lease in resources.lent(book, self._org)
            if lease.holder == holder and lease.until_ms > now_ms
        }


def _holder(peer: OrgId, request: Any, direction: Direction) -> OrgId | None:
    match request, direction:
        case (TaskInput(), "received") | (TaskResult() | TaskResultFile(), "sent"):
            return peer
        case ChunksRequest(claim=Keeping(data=data)), _:
            return data_owner(data)
    return None
