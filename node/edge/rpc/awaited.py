"""Tells a caller the id of its transaction before the wait for a block, so that a lost reply cannot lose it.

The id travels as the call's initial metadata. gRPC sends that only once, so it names the first transaction of a call.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from typing import Any, Final

TRANSACTION_KEY: Final = "lepton-transaction"

_AWAITED: ContextVar[asyncio.Future[str] | None] = ContextVar("awaited", default=None)


def announce(transaction: bytes) -> None:
    """Name the transaction that the current call is about to wait for. Does nothing outside a call."""
    awaited = _AWAITED.get()
    if awaited is not None and not awaited.done():
        awaited.set_result(transaction.hex())


@asynccontextmanager
async def announcing(context: Any) -> AsyncIterator[None]:
    """Send the caller what `announce` names in this block."""
    awaited: asyncio.Future[str] = asyncio.get_running_loop().create_future()

    async def send() -> None:
        if transaction := await awaited:
            await context.send_initial_metadata(((TRANSACTION_KEY, transaction),))

    _AWAITED.set(awaited)
    sending = asyncio.create_task(send())
    try:
        yield
    finally:
        announce(b"")
        # The reply must not overtake the metadata. Sending fails if the caller has hung up, which changes nothing.
        await asyncio.gather(sending, return_exceptions=True)
