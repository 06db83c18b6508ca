"""Reads a bulk response, and abandons it if it is too slow according to `core.transfer.progress`."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import cast

from node.base.ports import LinkError
from node.core.transfer import PROGRESS_BYTES, TransferProgress


class TooSlow(LinkError):
    """The response arrived too slowly."""


async def arriving(
    answer: AsyncIterator[bytes | memoryview], progress: TransferProgress
) -> AsyncGenerator[bytes | memoryview, None]:
    """Yield the chunks of a `Transport.fetch` response. Raises `LinkError`, including `TooSlow`.

    `progress` uses the running loop's clock.
    """
    now_s = asyncio.get_running_loop().time
    async with aclosing(cast("AsyncGenerator[bytes | memoryview, None]", answer)) as chunks:
        counted = 0
        while True:
            try:
                async with asyncio.timeout_at(progress.ends_s):
                    chunk = await anext(chunks, None)
            except TimeoutError as error:
                raise TooSlow(f"only {progress.size} bytes arrived in {progress.took_s(now_s()):.1f} s") from error
            if chunk is None:
                return
            if not chunk:
                # The transport yields an empty chunk for each `PROGRESS_BYTES` of an unfinished one.
                progress.arrived(PROGRESS_BYTES, now_s())
                counted += PROGRESS_BYTES
                continue
            progress.arrived(max(0, len(chunk) - counted), now_s())
            counted = 0
            yielded_s = now_s()
            yield chunk
            progress.pause(now_s() - yielded_s)
