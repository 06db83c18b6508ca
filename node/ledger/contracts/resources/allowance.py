"""Limits a runner's credit for unleased work to its offered cores times the time for which it has had work.

A task's owner sets the price of an item from its own machine. Without this limit, a slow owner or two colluding members
could create any amount of credit.
"""

from dataclasses import replace

from node.base.types import OrgId
from node.ledger.contracts.contract import Context
from node.ledger.contracts.resources.accounts import CORE_MS_MAX, NAME, core_ms, pay
from node.ledger.contracts.resources.types import HEARTBEATS_SINCE, Allowance, Amount


def set_rate(context: Context, unleased: Amount, *, was_idle: bool = False) -> None:
    """From now on, the caller's allowance grows by these cores. If it had no work, the allowance starts at zero."""
    if context.protocol < HEARTBEATS_SINCE:
        return
    current = None if was_idle else _allowance(context, context.org)
    saved_ms = 0 if current is None else current.core_ms
    # An offer that was lowered may be smaller than its leases.
    cores = max(0, core_ms(unleased, 1))
    context.acting_on(NAME).store(_key(context.org), Allowance(saved_ms, context.time_ms, cores))


def pay_for_items(context: Context, payer: OrgId, runner: OrgId, price_ms: int) -> None:
    """Pay a runner the price of its items in core-milliseconds, as far as its allowance covers it."""
    current = _allowance(context, runner)
    if current is not None and payer != runner:
        price_ms = min(price_ms, current.core_ms)
        context.acting_on(NAME).store(_key(runner), replace(current, core_ms=current.core_ms - price_ms))
    pay(context, payer, runner, price_ms)


def _allowance(context: Context, org: OrgId) -> Allowance | None:
    """As of now. None if the member has taken no work under protocol 6."""
    stored = context.other(NAME).load(Allowance, _key(org))
    if stored is None:
        return None
    earned_ms = stored.cores * max(0, context.time_ms - stored.time_ms)
    return Allowance(min(CORE_MS_MAX, stored.core_ms + earned_ms), context.time_ms, stored.cores)


def _key(org: OrgId) -> str:
    return f"allowance/{org}"
