"""Charges a private query to its study and to its owners' data sets, and refunds one that never started.

Once the sites may run a query on their rows, it costs everything. Its rounds have unequal shares, which the ledger does
not know, and a refund would let an analyst time the sites for free.
"""

from dataclasses import dataclass

from node.base.types import Digest
from node.ledger.contracts import privacy
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.training.state_keys import account_key, refundable_key
from node.ledger.contracts.training.types import Approval

PRIVATE_QUERIES_SINCE = 4
"""The protocol version that introduced private studies."""


@dataclass(frozen=True, slots=True)
class QueryCost:
    """What a private query costs each owner."""

    origin: Digest
    """The first version of its study."""
    cost: int
    unit: str | None


@dataclass(frozen=True, slots=True)
class Account:
    """What the queries of all versions of a study have cost."""

    spent: int = 0
    unit: str | None = None


@dataclass(frozen=True, slots=True)
class Refundable:
    """The charges of an open query that has not started."""

    cost: QueryCost
    charges: tuple[privacy.Charge, ...]


def account(view: View, origin: Digest) -> Account:
    """The account of a study, given its first version. `view` must be of the contract `training`."""
    return view.load(Account, account_key(origin)) or Account()


def charge_query(context: Context, cost: QueryCost, approvals: tuple[Approval, ...]) -> None:
    """Charge the query that this transaction asks. The caller has checked the limit and the budgets."""
    id_ = context.transaction
    charges = tuple(privacy.Charge(use.data, id_, owner.org, cost.cost) for owner in approvals for use in owner.used)
    for charge in charges:
        privacy.add_charge(context, charge)
    context.store(account_key(cost.origin), Account(account(context, cost.origin).spent + cost.cost, cost.unit))
    context.store(refundable_key(id_), Refundable(cost, charges))


def make_charges_final(context: Context, id_: Digest) -> None:
    """Call it when a round opens."""
    if context.protocol >= PRIVATE_QUERIES_SINCE and context.get(refundable_key(id_)) is not None:
        context.delete(refundable_key(id_))


def refund_query(context: Context, id_: Digest) -> None:
    """Undo the charges of a query that ends, unless they are final. Its `ask` has paid for these steps."""
    record = context.load(Refundable, refundable_key(id_)) if context.protocol >= PRIVATE_QUERIES_SINCE else None
    if record is None:
        return
    context.delete(refundable_key(id_))
    for charge in record.charges:
        privacy.refund(context, [charge.data], id_, charge.org)
    cost = record.cost
    context.store(account_key(cost.origin), Account(account(context, cost.origin).spent - cost.cost, cost.unit))
