"""The daemon's handle on a process that runs on a Dask worker, and speaks the frames of a child process."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from node.base.buffers.views import Buffer, Gathered
from node.base.sandbox.framing import FRAME_BYTES_MAX, HEAD, frame_head, read_head
from node.base.shielding import shielded
from node.base.work import WorkError

WRITE_BYTES: Final = 8 << 20

Request = Callable[[Mapping[str, Any], list[bytes], Callable[[bytes], None]], Awaitable[None]]
"""Sends a request to the Dask client process, and passes on the bodies of its responses."""


class RemoteProcess:
    """Methods raise `WorkError` if the process is lost. After a cancellation, only `stop` may be called."""

    def __init__(self, request: Request, client_pid: Callable[[], int | None]) -> None:
        """`client_pid` identifies the Dask client process. The remote process ends with it."""
        self._request = request
        self._client_pid = client_pid
        self._started_by: int | None = None
        self._name = secrets.token_hex(8)
        self._received = bytearray()

    async def start(self, module: str, on_queue: Callable[[str], None]) -> None:
        """Run the module's `main` on a worker that the scheduler chooses.

        `on_queue` gets the ids of the batch jobs that this waits for, or an empty string once one of them runs.
        """
        header = {"do": "pipe", "operation": "start", "name": self._name, "module": module}
        await self._request(header, [], lambda body: on_queue(body.decode()))
        self._started_by = self._client_pid()

    async def send(self, *frames: tuple[Mapping[str, Any], Sequence[Buffer]]) -> None:
        """Send frames, each a header and its parts."""
        data = Gathered(piece for header, parts in frames for piece in (frame_head(header, parts), *parts))
        for start in range(0, len(data), WRITE_BYTES):
            chunk = bytes(data[start : start + WRITE_BYTES])
            writing = asyncio.ensure_future(self._perform("write", chunk))
            writing.add_done_callback(lambda task: task.cancelled() or task.exception())
            # Half a request would end the client process, which tasks and other jobs share.
            await shielded(writing)

    async def receive(self) -> tuple[bytes, int]:
        """The next frame's header and the length of its body, which is still unread. Also raises `FrameError`."""
        header_length, body_length = read_head(await self.read_body(HEAD.size), FRAME_BYTES_MAX)
        return await self.read_body(header_length), body_length

    async def read_into(self, buffer: memoryview) -> None:
        """Fill the whole buffer with the frame's next bytes."""
        for start in range(0, len(buffer), WRITE_BYTES):
            piece = buffer[start : start + WRITE_BYTES]
            piece[:] = await self.read_body(len(piece))

    async def stop(self) -> None:
        """Stop the process and delete its folder. Never fails: a worker stops a process that its client has left."""
        with suppress(WorkError):
            await self._perform("stop")

    async def read_body(self, length: int) -> bytes:
        """The frame's next bytes."""
        while len(self._received) < length:
            await self._perform("read")
        data = bytes(self._received[:length])
        del self._received[:length]
        return data

    async def _perform(self, operation: str, *parts: bytes) -> None:
        if self._started_by is None or self._started_by != self._client_pid():
            raise WorkError("The connection to the Dask cluster was closed.")
        header = {"do": "pipe", "operation": operation, "name": self._name}
        await self._request(header, list(parts), self._received.extend)
