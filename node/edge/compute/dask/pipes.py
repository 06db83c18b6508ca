"""The Dask client process's part in running a process on a worker: it places it, and relays its pipes."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from distributed import Client

from node.base.work import WorkError
from node.edge.compute.dask import hosting

CALL_S: Final = 60.0
"""A worker that takes longer to answer counts as lost."""
RENEW_S: Final = 10.0
POLL_S: Final = 0.5
PRIORITY: Final = 100
"""Above task items, because other members wait for a training round."""


@dataclass(frozen=True, slots=True)
class _Placed:
    client: Client
    worker: str
    renewing: asyncio.Task[None]


class Pipes:
    """Serves the requests of `RemoteProcess`."""

    def __init__(self, connect: Callable[[], Awaitable[Client]], queued_jobs: Callable[[], Sequence[str]]) -> None:
        """`queued_jobs` returns the ids of the batch jobs for which `connect` is waiting."""
        self._connect = connect
        self._queued_jobs = queued_jobs
        self._placed: dict[str, _Placed] = {}
        self._silent: str | None = None
        """The last worker that didn't answer. The scheduler takes minutes to give up on it."""

    async def serve(self, header: Mapping[str, Any], parts: Sequence[bytes], respond: Callable[[bytes], None]) -> None:
        """Perform one operation. Raises `WorkError`."""
        name = header["name"]
        match header["operation"]:
            case "start":
                await self._start(name, header["module"], respond)
            case "write":
                await self._call(name, hosting.write, parts[0])
            case "read":
                respond(await self._call(name, hosting.read))
            case _:
                await self._stop(name)

    async def close(self) -> None:
        """Stop all processes."""
        await asyncio.gather(*map(self._stop, tuple(self._placed)))

    async def _start(self, name: str, module: str, respond: Callable[[bytes], None]) -> None:
        reporting = asyncio.create_task(self._report_queue(respond))
        try:
            client, worker, threads = await self._place()
        finally:
            reporting.cancel()
        self._placed[name] = _Placed(client, worker, asyncio.create_task(self._renew(name)))
        try:
            await self._call(name, hosting.start, module, threads)
        except BaseException:
            self._placed.pop(name).renewing.cancel()
            raise

    async def _report_queue(self, respond: Callable[[bytes], None]) -> None:
        """Respond with the ids of the queued batch jobs whenever they change."""
        reported = ""
        while True:
            if (queued := ", ".join(self._queued_jobs())) != reported:
                reported = queued
                respond(queued.encode())
            await asyncio.sleep(POLL_S)

    async def _place(self) -> tuple[Client, str, int]:
        """Choose a worker, and return its address and thread count. Raises `WorkError`."""
        client = await self._connect()
        locating = asyncio.create_task(self._locate(client))
        try:
            while not (await asyncio.wait([locating], timeout=POLL_S))[0]:
                # The scheduler may still have listed a worker whose batch job was ending.
                if (current := await self._connect()) is not client:
                    _discard(locating)
                    client = current
                    locating = asyncio.create_task(self._locate(client))
            worker, threads = locating.result()
            return client, worker, threads
        finally:
            _discard(locating)

    async def _locate(self, client: Client) -> tuple[str, int]:
        try:
            # Only the placement is a task. One that lasted as long as the job would block a thread between rounds.
            async with asyncio.timeout(CALL_S):
                others = self._silent and [address for address in await client.nthreads() if address != self._silent]
                place: tuple[str, int] = await client.submit(
                    hosting.locate, pure=False, priority=PRIORITY, workers=others or None
                )
                return place
        except Exception as error:
            # Dask has many errors for lost machines and missing packages.
            raise WorkError(f"No worker of the Dask cluster is available: {_describe(error)}.") from error

    async def _stop(self, name: str) -> None:
        if (placed := self._placed.get(name)) is None:
            return
        placed.renewing.cancel()
        # If the worker is unreachable, the lease runs out.
        with suppress(WorkError):
            if placed.worker != self._silent:
                await self._call(name, hosting.stop)
        self._placed.pop(name, None)

    async def _renew(self, name: str) -> None:
        while True:
            await asyncio.sleep(RENEW_S)
            with suppress(WorkError):
                await self._call(name, hosting.renew)

    async def _call(self, name: str, function: Callable[..., Any], *arguments: Any) -> Any:
        placed = self._placed.get(name)
        if placed is None or placed.client.status != "running":
            raise WorkError("The connection to the Dask cluster was closed.")
        try:
            async with asyncio.timeout(CALL_S):
                results = await placed.client.run(function, name, *arguments, workers=[placed.worker])
            self._silent = None if self._silent == placed.worker else self._silent
            return results[placed.worker]
        except Exception as error:
            # Dask has many errors for lost machines.
            self._silent = placed.worker if isinstance(error, TimeoutError) else self._silent
            raise WorkError(f"Lost the Dask worker {placed.worker} or its process: {_describe(error)}.") from error


def _discard(task: asyncio.Task[Any]) -> None:
    task.cancel()
    task.add_done_callback(lambda ended: ended.cancelled() or ended.exception())


def _describe(error: Exception) -> str:
    return f"no answer within {CALL_S:.0f} s" if isinstance(error, TimeoutError) else str(error) or type(error).__name__
