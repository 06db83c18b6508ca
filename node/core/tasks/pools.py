"""Partitions a member's resources into pools: for its own tasks, for each lease, and for its open offer."""

from dataclasses import dataclass, fields

from node.base.types import Digest, OrgId
from node.ledger.contracts import resources
from node.ledger.contracts.contract import view
from node.ledger.contracts.resources import Amount, Offer
from node.ledger.state import Readable


@dataclass(frozen=True, slots=True)
class Pool:
    """A share of a member's resources, and whose items may run in it."""

    amount: Amount
    holder: OrgId | None
    """None for the pool of the open offer."""
    lease: Digest | None = None
    offer: Offer | None = None

    def slots(self, needs: Amount) -> int:
        """The number of items that can run concurrently."""
        counts: list[int] = [
            getattr(self.amount, resource.name) // getattr(needs, resource.name)
            for resource in fields(needs)
            if getattr(needs, resource.name)
        ]
        return max(0, min(counts))

    def is_for(self, owner: OrgId) -> bool:
        """Whether this organisation's items may run here."""
        if self.offer is not None:
            return not self.offer.orgs or owner in self.offer.orgs
        return owner == self.holder


def pools(ledger: Readable, org: OrgId, capacity: Amount, *, time_ms: int) -> list[Pool]:
    """The member's pools, in this order: its own, one for each lease, and the open offer."""
    book = view(ledger, resources.NAME)
    leases = [
        Pool(lease.amount, lease.holder, id_)
        for id_, lease in resources.lent(book, org)
        if lease.until_ms > time_ms and lease.amount.cpu
    ]
    own = capacity
    for lease in leases:
        own -= lease.amount
    offer = resources.offer(book, org)
    free = resources.free(book, org)
    is_open = offer is not None and offer.is_open(time_ms) and free.cpu > 0
    return [Pool(own, org), *leases, *([Pool(free, None, None, offer)] if is_open else [])]
