"""Who gave and used how much, and who is next because of that. The contract `tasks` keeps its accounts here, too."""

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from node.base.types import Digest, OrgId
from node.ledger.contracts.contract import Context, View
from node.ledger.contracts.resources.types import Account, Amount

NAME = "resources"
HOUR_MS = 3_600_000
FORGOTTEN_PART = 256
"""A balance moves towards zero by this part in each hour, and by 1 at least."""
TURNS = 4
"""Of so many turns one serves who has waited longest, whatever the balances."""
GPU_CORES = 16
"""A GPU counts as much as so many cores."""
CORE_MS_MAX = (1 << 63) - 1
"""The largest amount that an account can store."""


class Waiting(NamedTuple):
    """Something that waits for a member with room."""

    id: Digest
    owner: OrgId
    since_ms: int


def account(resources: View, org: OrgId, time_ms: int) -> Account:
    """The organisation's account at this block time."""
    found = resources.load(Account, _key(org)) or Account()
    hour, balance = time_ms // HOUR_MS, found.balance
    for _ in range(found.hour, hour):
        if not balance:
            break
        part = max(1, abs(balance) // FORGOTTEN_PART)
        balance += part if balance < 0 else -part
    return replace(found, balance=balance, hour=max(hour, found.hour))


def pay(context: Context, payer: OrgId, receiver: OrgId | None, core_ms: int) -> None:
    """Book work that `receiver` did for `payer`. With None it is only set aside; a negative amount is paid back."""
    if payer == receiver or not core_ms:
        return
    book = context.acting_on(NAME)
    mine = account(book, payer, context.time_ms)
    balance, used = _saturated(context, mine.balance - core_ms), _saturated(context, mine.used + core_ms)
    book.store(_key(payer), replace(mine, balance=balance, used=used))
    if receiver is not None:
        theirs = account(book, receiver, context.time_ms)
        balance, gave = _saturated(context, theirs.balance + core_ms), _saturated(context, theirs.gave + core_ms)
        book.store(_key(receiver), replace(theirs, balance=balance, gave=gave))


def choose(context: Context, waiting: Iterable[Waiting]) -> Waiting:
    """Who is next: the owner with the highest balance; in every fourth turn of the caller, who has waited longest."""
    book = context.acting_on(NAME)
    caller = account(book, context.org, context.time_ms)
    book.store(_key(context.org), replace(caller, turns=caller.turns + 1))
    chosen = next_of(book, waiting, context.time_ms, by_age=caller.turns % TURNS == TURNS - 1)
    owner = account(book, chosen.owner, context.time_ms)
    book.store(_key(chosen.owner), replace(owner, served_ms=context.time_ms))
    return chosen


def next_of(resources: View, waiting: Iterable[Waiting], time_ms: int, *, by_age: bool) -> Waiting:
    """The one that is served next, of at least one."""
    return min(waiting, key=lambda one: rank(resources, one, time_ms, by_age=by_age))


def rank(resources: View, one: Waiting, time_ms: int, *, by_age: bool = False) -> tuple[int, int, bytes]:
    """The place in the order by balance, or by when the owner was served last; the lowest is served first."""
    found = account(resources, one.owner, time_ms)
    return found.served_ms if by_age else -found.balance, one.since_ms, one.id


def core_ms(amount: Amount, time_ms: int) -> int:
    """The price of this part of a machine for so long."""
    return (amount.cpu + GPU_CORES * amount.gpu) * time_ms


def _saturated(context: Context, core_ms: int) -> int:
    """Keep a sum encodable: a task's owner sets the price, and an overflow would fail other members' calls."""
    return max(-CORE_MS_MAX, min(CORE_MS_MAX, core_ms)) if context.protocol >= 2 else core_ms


def _key(org: OrgId) -> str:
    return f"account/{org}"
