"""Reassembles a block from a proposal by collecting the transactions that it lists.

A transaction's id does not cover its signature, so the collected transactions may not match the header's root. In that
case all are requested again, from the proposer only, because another member could keep sending wrong ones.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from node.base.types import Block, Digest, OrgId, Proposal, Transaction, transactions_root

ATTEMPTS_MAX = 3
"""How often transactions that do not match the root are fetched before the proposal is given up."""


@dataclass(slots=True)
class _PartialBlock:
    proposal: Proposal
    missing: dict[Digest, None] = field(default_factory=dict)
    """Ids, in the proposal's order."""
    bodies: dict[Digest, Transaction] = field(default_factory=dict)
    attempts: int = 0


class Assembly:
    """Assembles the block of the latest proposal."""

    def __init__(self, find: Callable[[Digest], Transaction | None], transactions_max: int) -> None:
        """`find` looks up transactions that this member already has."""
        self._find = find
        self._transactions_max = transactions_max
        self._wanted: _PartialBlock | None = None

    @property
    def proposer(self) -> OrgId | None:
        """The proposer of the current proposal."""
        return None if self._wanted is None else self._wanted.proposal.org

    @property
    def is_misled(self) -> bool:
        """Whether mismatching transactions arrived, so that only the proposer's are accepted."""
        return self._wanted is not None and self._wanted.attempts > 0

    @property
    def missing(self) -> tuple[Digest, ...]:
        """The ids of missing transactions."""
        return () if self._wanted is None else tuple(self._wanted.missing)

    def awaits(self, sender: OrgId | None) -> bool:
        """Whether missing transactions are accepted from this sender; None means this member itself."""
        wanted = self._wanted
        return wanted is not None and bool(wanted.missing) and (not self.is_misled or sender == self.proposer)

    def begin(self, proposal: Proposal) -> str | None:
        """Start with a new proposal. Returns a description of the fault if it cannot be a block."""
        self._wanted = None
        if len(proposal.transactions) > self._transactions_max:
            return f"lists {len(proposal.transactions)} transactions; the limit is {self._transactions_max}"
        if len(set(proposal.transactions)) < len(proposal.transactions):
            return "lists a transaction twice"
        self._wanted = _PartialBlock(proposal)
        for id_ in proposal.transactions:
            held = self._find(id_)
            if held is not None:
                self._wanted.bodies[id_] = held
            else:
                self._wanted.missing[id_] = None
        return None

    def add(self, transactions: Iterable[Transaction], sender: OrgId | None = None) -> bool:
        """Add transactions from a peer or the mempool. Returns whether any of them was missing."""
        wanted = self._wanted
        if wanted is None or not self.awaits(sender):
            return False
        before = len(wanted.missing)
        for transaction in transactions:
            if transaction.id in wanted.missing:
                del wanted.missing[transaction.id]
                wanted.bodies[transaction.id] = transaction
        return len(wanted.missing) < before

    def find(self, id_: Digest) -> Transaction | None:
        """A collected transaction."""
        return None if self._wanted is None else self._wanted.bodies.get(id_)

    def finish(self) -> Block | None:
        """The block; None while transactions are missing, or after wrong ones were dropped."""
        wanted = self._wanted
        if wanted is None or wanted.missing:
            return None
        bodies = tuple(wanted.bodies[id_] for id_ in wanted.proposal.transactions)
        header = wanted.proposal.header
        if transactions_root(bodies) == header.transactions_root:
            self._wanted = None
            return Block(header, bodies, wanted.proposal.last_certificate)
        wanted.attempts += 1
        wanted.bodies.clear()
        wanted.missing = dict.fromkeys(wanted.proposal.transactions)
        if wanted.attempts >= ATTEMPTS_MAX or not bodies:
            self._wanted = None
        return None

    def drop(self) -> None:
        """Forget the proposal, because its height is finished."""
        self._wanted = None
