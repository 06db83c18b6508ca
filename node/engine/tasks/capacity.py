"""Tracks the capacity of this member's work engine, which for a cluster changes and may be unreachable."""

from collections.abc import Callable
from dataclasses import asdict, astuple
from typing import Any

from node.base.clusters import ClusterCapacity
from node.base.work import Resources, WorkEngine, WorkError
from node.ledger.contracts.resources import Amount

UNAVAILABLE = "Its compute cluster is unavailable; its operator can see why with lepton doctor."
"""The reason on the ledger. The error itself names hosts and files."""


class CapacityTracker:
    """The last measurement of an engine's capacity."""

    def __init__(self, engine: WorkEngine, log: Callable[[str], None]) -> None:
        self._engine = engine
        self._log = log
        self._capacity = Resources(0, 0)
        self._error: str | None = None

    @property
    def total(self) -> Amount:
        """Zero while the engine cannot be used."""
        return _amount(self._capacity)

    async def refresh(self) -> None:
        """Measure again, and log an error when it appears or ends."""
        error = None
        try:
            self._capacity = await self._engine.capacity()
        except WorkError as failure:
            self._capacity, error = Resources(0, 0), str(failure)
        if error != self._error:
            self._log("can run task items again" if error is None else f"cannot run task items: {error}")
        self._error = error

    def for_one_item(self, amount: Amount) -> Amount:
        """The part of `amount` that one item can use."""
        if not isinstance(self._capacity, ClusterCapacity):
            return amount
        return Amount(*map(min, astuple(amount), astuple(_amount(self._capacity.item_max)), strict=True))

    def why_not(self, needs: Amount, *, is_own: bool) -> str | None:
        """Why the engine cannot run an item with these needs; None if it can."""
        if self._error is not None:
            return UNAVAILABLE
        if not isinstance(self._capacity, ClusterCapacity):
            # An offer can exceed the machine. An own task that does is meant for lenders, and needs no explanation.
            if is_own or not self.total.lacking(needs):
                return None
            return f"An item needs {_describe(needs)}, but its machine has {_describe(self.total)}."
        limit = _amount(self._capacity.item_max)
        if not limit.lacking(needs):
            return None
        return f"An item needs {_describe(needs)}, but the smallest worker of its cluster has {_describe(limit)}."

    def status(self) -> dict[str, Any]:
        """The fields of the member's status."""
        capacity, cluster = self._capacity, None
        if isinstance(capacity, ClusterCapacity):
            cluster = {"workers": capacity.workers, "item_max": asdict(_amount(capacity.item_max))}
        return {"machines": asdict(self.total), "compute_error": self._error, "cluster": cluster}


def _amount(resources: Resources) -> Amount:
    return Amount(resources.cpu, resources.memory_bytes >> 20, resources.gpu)


def _describe(amount: Amount) -> str:
    return f"cpu = {amount.cpu}, memory = {amount.memory_mb} MB" + (f", gpu = {amount.gpu}" if amount.gpu else "")
