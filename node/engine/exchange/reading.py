"""Reads a streamed response, and abandons it if it is too slow according to `core.transfer.progress`."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import cast

from node.base.ports import LinkError
from node.core.transfer import PROGRESS_BYTES, TransferProgress


class TooSlow(LinkError):
    """The response arrived too slowly."""


async def read_with_timeout(
    response: AsyncIterator[bytes | memoryview], progress: TransferProgress
) -> AsyncGenerator[bytes | memoryview]:
    """Yield the chunks of a `Transport.fetch` response. Raises `LinkError`, including `TooSlow`.

    `progress` uses the running loop's clock.
    """
    clock = asyncio.get_running_loop().time
    async with aclosing(cast("AsyncGenerator[bytes | memoryview]", response)) as chunks:
        counted_bytes = 0
        while True:
            try:
                async with asyncio.timeout_at(progress.expires_at):
                    chunk = await anext(chunks, None)
            except TimeoutError as error:
                raise TooSlow(f"only {progress.size} bytes arrived in {progress.elapsed_s(clock()):.1f} s") from error
            if chunk is None:
                return
            if not chunk:
                # While a large chunk downloads, the transport yields b"" every `PROGRESS_BYTES` to signal progress.
                progress.arrived(PROGRESS_BYTES, clock())
                counted_bytes += PROGRESS_BYTES
                continue
            progress.arrived(max(0, len(chunk) - counted_bytes), clock())
            counted_bytes = 0
            yielded_at = clock()
            yield chunk
            progress.pause(clock() - yielded_at)
