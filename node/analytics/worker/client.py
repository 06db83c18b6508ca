"""The daemon's handle on a study's worker process."""

import asyncio
from collections.abc import Sequence
from typing import Any, Final, TypeVar

from node.analytics.errors import AnalyticsError
from node.analytics.spec.fields import Strict
from node.base.environment import child_environment
from node.programs.background import command
from node.programs.framing import FrameError, cut_body, read_header
from node.programs.process import GONE, ChildProcess

_Reply = TypeVar("_Reply", bound=Strict)

ATTEMPTS: Final = 2
"""A request is repeated once in a new process, in case the old one was killed."""
_ENVIRONMENT: Final = {"OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1", "ARROW_DEFAULT_MEMORY_POOL": "system"}


class WorkerClient:
    """Starts the process on demand. Requests carry all that it needs, so a new process can answer any of them."""

    def __init__(self, memory_mb: int | None) -> None:
        self._memory_mb = memory_mb
        self._process: ChildProcess | None = None
        self._lock = asyncio.Lock()

    @property
    def pid(self) -> int | None:
        """The process's id, if it is running."""
        return self._process.pid if self._process is not None and self._process.lives else None

    async def request(self, request: Strict, parts: Sequence[bytes], reply: type[_Reply]) -> tuple[_Reply, list[bytes]]:
        """Return the reply to a request, with its parts. Cancelling kills the process. Raises `AnalyticsError`."""
        async with self._lock:
            for _ in range(ATTEMPTS):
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
                raise AnalyticsError(why)
        if "error" in header:
            raise AnalyticsError(str(header["error"]))
        return reply.model_validate(header["done"]), cut_body(header["parts"], body)

    async def stop(self) -> None:
        """Kill the process, if there is one."""
        process, self._process = self._process, None
        if process is not None:
            await process.kill()

    async def _start(self) -> ChildProcess:
        environment = child_environment() | _ENVIRONMENT
        try:
            process = await ChildProcess.start(
                "statistics process", command("node.analytics.worker.process"), environment
            )
        except OSError as error:
            raise AnalyticsError(f"Cannot start the statistics process: {error.strerror}.") from error
        if self._memory_mb is not None:
            process.watch_memory(
                self._memory_mb << 20,
                f"The statistics process was killed because it used more than {self._memory_mb} MiB of memory. "
                "Raise `memory_mb` in [learning] of node.toml.",
            )
        return process


async def _exchange(process: ChildProcess, request: Strict, parts: Sequence[bytes]) -> tuple[dict[str, Any], bytes]:
    await process.send(request.model_dump(mode="json"), parts)
    header, body_length = await process.read_header()
    return read_header(header, body_length), await process.read_body(body_length)
