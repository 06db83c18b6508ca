"""Fair-share scheduling: each organisation's balance of core time decides who is served next.

The `tasks` contract uses the same accounts.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.resources.types import Account, Amount

NAME = "resources"
HOUR_MS = 3_600_000
DECAY_DIVISOR = 256
"""Each hour, a balance decays towards zero by 1/256 of its value, and by at least 1."""
TURNS = 4
"""One turn in `TURNS` goes to the owner that has waited longest, so that low balances do not starve."""
GPU_CORES = 16
"""The price of a GPU, in cores."""
CORE_MS_MAX = (1 << 63) - 1
"""The largest amount that an account can store."""


class Waiting(NamedTuple):
    """A task or lease application that is waiting for capacity."""

    id: Digest
    owner: OrgId
    since_ms: int


def account(resources: View, org: OrgId, time_ms: int) -> Account:
    """The organisation's account at this block time."""
    stored = resources.load(Account, _key(org)) or Account()
    hour, balance = time_ms // HOUR_MS, stored.balance
    for _ in range(stored.hour, hour):
        if not balance:
            break
        decay = max(1, abs(balance) // DECAY_DIVISOR)
        balance += decay if balance < 0 else -decay
    return replace(stored, balance=balance, hour=max(hour, stored.hour))


def pay(context: Context, payer: OrgId, receiver: OrgId | None, core_ms: int) -> None:
    """Charge `payer` for work by `receiver`. Without a receiver, reserve the amount, or refund it if it is negative."""
    if payer == receiver or not core_ms:
        return
    accounts = context.acting_on(NAME)
    paying = account(accounts, payer, context.time_ms)
    balance, used = _saturated(context, paying.balance - core_ms), _saturated(context, paying.used + core_ms)
    accounts.store(_key(payer), replace(paying, balance=balance, used=used))
    if receiver is not None:
        receiving = account(accounts, receiver, context.time_ms)
        balance, gave = _saturated(context, receiving.balance + core_ms), _saturated(context, receiving.gave + core_ms)
        accounts.store(_key(receiver), replace(receiving, balance=balance, gave=gave))


def choose(context: Context, waiting: Iterable[Waiting]) -> Waiting:
    """Choose whom to serve: the owner with the highest balance or, every fourth turn, the one that waited longest."""
    accounts = context.acting_on(NAME)
    caller = account(accounts, context.org, context.time_ms)
    accounts.store(_key(context.org), replace(caller, turns=caller.turns + 1))
    chosen = next_of(accounts, waiting, context.time_ms, by_age=caller.turns % TURNS == TURNS - 1)
    owner = account(accounts, chosen.owner, context.time_ms)
    accounts.store(_key(chosen.owner), replace(owner, served_ms=context.time_ms))
    return chosen


def next_of(resources: View, waiting: Iterable[Waiting], time_ms: int, *, by_age: bool) -> Waiting:
    """The entry to serve next. `waiting` must not be empty."""
    return min(waiting, key=lambda entry: rank(resources, entry, time_ms, by_age=by_age))


def rank(resources: View, entry: Waiting, time_ms: int, *, by_age: bool = False) -> tuple[int, int, bytes]:
    """The sort key, by balance or by the time when the owner was last served. The lowest is served first."""
    owner = account(resources, entry.owner, time_ms)
    return owner.served_ms if by_age else -owner.balance, entry.since_ms, entry.id


def core_ms(amount: Amount, time_ms: int) -> int:
    """The price of using `amount` for `time_ms`, in core-milliseconds."""
    return (amount.cpu + GPU_CORES * amount.gpu) * time_ms


def _saturated(context: Context, core_ms: int) -> int:
    """Keep a sum encodable: a task's owner sets the price, and an overflow would fail other members' calls."""
    return max(-CORE_MS_MAX, min(CORE_MS_MAX, core_ms)) if context.protocol >= 2 else core_ms


def _key(org: OrgId) -> str:
    return f"account/{org}"
