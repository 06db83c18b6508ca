"""A process of Lepton's own that answers one request at a time: the daemon's handle on it, and its main loop."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final

from pydantic import BaseModel

from node.base.environment import child_environment
from node.base.errors import ExplainedError
from node.base.sandbox.background import command
from node.base.sandbox.framing import FrameError, cut_body, read_header
from node.base.sandbox.process import GONE, ChildProcess
from node.base.sandbox.serving import connect

Reply = tuple[BaseModel, Sequence[bytes]]

_ENVIRONMENT: Final = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1", "ARROW_DEFAULT_MEMORY_POOL": "system"}


class WorkerProcess:
    """Starts the process on demand. A subclass sets the class variables."""

    name: ClassVar[str]
    """For messages."""
    module: ClassVar[str]
    """Its `main` calls `serve`."""
    error: ClassVar[type[ExplainedError]]
    attempts: ClassVar[int]
    """How many processes may get the same request, if one dies."""

    def __init__(self, memory_mb: int | None) -> None:
        self._memory_mb = memory_mb
        self._process: ChildProcess | None = None
        self._lock = asyncio.Lock()

    @property
    def pid(self) -> int | None:
        """The process's id, if it is running."""
        return self._process.pid if self._process is not None and self._process.lives else None

    async def request[Header: BaseModel](
        self, request: BaseModel, parts: Sequence[bytes], reply: type[Header]
    ) -> tuple[Header, list[bytes]]:
        """Return the reply to a request, with its parts. Cancelling kills the process. Raises `error`."""
        async with self._lock:
            for _ in range(self.attempts):
                process = self._process = self._process or await self._start()
                try:
                    header, body = await _exchange(process, request, parts)
                    break
                except (FrameError, *GONE):
                    why = await process.why_it_ended()
                    await self.stop()
                except asyncio.CancelledError:
                    await self.stop()
                    raise
            else:
                raise self.error(why)
        if "error" in header:
            raise self.error(str(header["error"]))
        return reply.model_validate(header["done"]), cut_body(header["parts"], body)

    async def stop(self) -> None:
        """Kill the process, if there is one."""
        process, self._process = self._process, None
        if process is not None:
            await process.kill()

    async def _start(self) -> ChildProcess:
        environment = child_environment() | _ENVIRONMENT
        try:
            process = await ChildProcess.start(self.name, command(self.module), environment)
        except OSError as error:
            raise self.error(f"Cannot start the {self.name}: {error.strerror}.") from error
        if self._memory_mb is not None:
            process.watch_memory(
                self._memory_mb << 20,
                f"The {self.name} was killed because it used more than {self._memory_mb} MiB of memory. "
                "Raise `memory_mb` in [learning] of node.toml.",
            )
        return process


def serve(handle: Callable[[Mapping[str, Any], Sequence[bytes]], Reply], errors: tuple[type[Exception], ...]) -> None:
    """In the process, answer the daemon until it closes stdin. Only `errors` are reported to it."""
    requests, respond = connect(waiting_max=1)
    for header, parts in requests:
        del header["parts"]
        try:
            reply, reply_parts = handle(header, parts)
        except errors as error:
            respond({"error": str(error)}, ())
        else:
            respond({"done": reply.model_dump()}, reply_parts)


async def _exchange(process: ChildProcess, request: BaseModel, parts: Sequence[bytes]) -> tuple[dict[str, Any], bytes]:
    await process.send(request.model_dump(mode="json"), parts)
    header, body_length = await process.read_header()
    return read_header(header, body_length), await process.read_body(body_length)
