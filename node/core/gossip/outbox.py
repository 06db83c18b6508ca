"""Chooses the recipients of new transactions, and batches them into messages.

In networks of up to `DIRECT_MEMBERS_MAX` members, the author of a transaction sends it to everyone, and other members
relay it to those that have no link to the author. In larger networks it travels down a broadcast tree rooted at the
author, so each member receives it once, after a few hops. Every author has a different tree, which spreads the load.
Members with different links may briefly compute different trees; a transaction that is lost this way is fetched when a
proposal lists it.

The first few transactions are sent immediately. Under load, they are batched for a few milliseconds.
"""

from collections.abc import Iterable, Mapping

from node.base.crypto import digest
from node.base.types import OrgId, Transaction, Transactions

DIRECT_MEMBERS_MAX = 8
TREE_FANOUT = 6
GATHER_MS = 8
"""Transactions that arrive within this time share a message, except the first `AT_ONCE`."""
AT_ONCE = 4
"""This many are sent without delay, so that an operator's transaction does not wait because the member has just
submitted something for a training job."""
BATCH_TRANSACTIONS_MAX = 256
BATCH_BYTES_MAX = 128 << 10
"""Size limit of one message; a single transaction may be nearly as large."""

Audience = tuple[OrgId, ...]


class Outbox:
    """Transactions to send, grouped by recipients. It holds at most what the mempool accepts in `GATHER_MS`."""

    def __init__(self, org: OrgId) -> None:
        self._org = org
        self._links: frozenset[OrgId] = frozenset()
        self._unlinked: Mapping[OrgId, frozenset[OrgId]] = {}
        self._audiences: dict[OrgId, Audience] = {}
        self._waiting: dict[Audience, list[Transaction]] = {}
        self._due_ms: int | None = None
        self._until_ms = 0
        """End of the current period of `GATHER_MS`."""
        self._sent = 0
        """How many transactions were sent in this period."""

    @property
    def wake_at(self) -> int | None:
        """When `take` will return transactions, in `mono_ms`."""
        return self._due_ms

    def relink(self, links: Iterable[OrgId], unlinked: Mapping[OrgId, frozenset[OrgId]]) -> None:
        """Set the peers that are linked now, and the members to which each of them has no link."""
        self._links = frozenset(links)
        self._unlinked = unlinked
        self._audiences.clear()

    def add(self, transaction: Transaction, now_ms: int) -> None:
        """Queue a new transaction for the peers that get it from this member."""
        root = transaction.body.org
        audience = self._audiences.get(root)
        if audience is None:
            audience = self._audiences[root] = self._audience(root)
        if not audience:
            return
        self._waiting.setdefault(audience, []).append(transaction)
        if self._due_ms is None:
            self._due_ms = now_ms if self._sent < AT_ONCE else max(now_ms, self._until_ms)

    def take(self, now_ms: int) -> list[tuple[Audience, tuple[Transaction, ...]]]:
        """The batches that are due now, each with its recipients."""
        if self._due_ms is None or now_ms < self._due_ms:
            return []
        if now_ms >= self._until_ms:
            self._until_ms, self._sent = now_ms + GATHER_MS, 0
        waiting, self._waiting, self._due_ms = self._waiting, {}, None
        self._sent += sum(map(len, waiting.values()))
        return [(audience, batch) for audience, rows in waiting.items() for batch in batches(rows)]

    def _audience(self, root: OrgId) -> Audience:
        """The peers to which this member sends the transactions of `root`."""
        if len(self._links) < DIRECT_MEMBERS_MAX:
            if root == self._org:
                return tuple(sorted(self._links))
            return tuple(sorted(peer for peer in self._links if root in self._unlinked.get(peer, ())))
        others = (self._links | {self._org}) - {root}
        order = sorted(others, key=lambda org: digest("lepton/tree", f"{root} {org}".encode()))
        position = 0 if root == self._org else order.index(self._org) + 1
        return tuple(order[position * TREE_FANOUT : (position + 1) * TREE_FANOUT])


def message_of(batch: Iterable[Transaction]) -> Transactions:
    """The message with these transactions."""
    return Transactions(tuple(transaction.encoded for transaction in batch))


def batches(transactions: list[Transaction]) -> list[tuple[Transaction, ...]]:
    """Split transactions, in order, into batches that fit a message."""
    result: list[tuple[Transaction, ...]] = []
    start = size = 0
    for index, transaction in enumerate(transactions):
        length = len(transaction.encoded)
        if index > start and (size + length > BATCH_BYTES_MAX or index - start >= BATCH_TRANSACTIONS_MAX):
            result.append(tuple(transactions[start:index]))
            start, size = index, 0
        size += length
    if start < len(transactions):
        result.append(tuple(transactions[start:]))
    return result
