"""The daemon's side of the Dask engine. It talks to the cluster through a client process, started on demand."""

import asyncio
import json
import os
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, Final

from pydantic import TypeAdapter

from node.base.clusters import ClusterCapacity
from node.base.documents import read_json, read_object
from node.base.environment import child_environment
from node.base.sandbox.background import command
from node.base.sandbox.framing import FrameError
from node.base.sandbox.process import GONE, ChildProcess
from node.base.work import ItemResult, Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.dask.remote import RemoteProcess
from node.edge.compute.meter import Load
from node.edge.compute.settings import Compute

STARTS_MAX: Final = 5
"""The maximum number of attempts at a range when the client process keeps exiting."""
END_S: Final = 150.0
"""How long a cluster may take to shut down."""
RECOVERY_INTERVAL_S: Final = 60.0
"""How often to try again to stop the machines of an earlier cluster."""
RECORDS: Final = "compute.json"
ORPHANS: Final = "compute-orphans.json"
_WORK: Final = TypeAdapter(WorkRange)
_CAPACITY: Final = TypeAdapter(ClusterCapacity)
_LOADS: Final = TypeAdapter(list[dict[str, Load]])
_RESULT: Final = TypeAdapter(ItemResult)


class _ProcessExited(WorkError):
    """The client process exited during a request."""


class DaskEngine:
    """Implements `WorkEngine`."""

    def __init__(
        self, settings: Compute, folder: Path, needs_sandbox: Callable[[WorkProgram], bool], *, unconfined: bool = False
    ) -> None:
        """`folder` is the member's folder.

        `needs_sandbox` selects the programs to sandbox. `unconfined` lets them run on workers that have no sandbox.
        """
        self._unconfined = unconfined
        self._settings = settings
        self._folder = folder
        self._needs_sandbox = needs_sandbox
        self._process: ChildProcess | None = None
        self._starting = asyncio.Lock()
        self._sending = asyncio.Lock()
        self._reading: asyncio.Task[None] | None = None
        self._ids = count()
        self._responses: dict[int, asyncio.Queue[tuple[Mapping[str, Any], bytes] | str]] = {}
        """The responses to each open request. A string is the reason why the process exited."""
        self._idle: asyncio.TimerHandle | None = None
        self._has_recovered = False
        self._recovery_error: str | None = None
        self._recover_at_s = 0.0

    @property
    def pid(self) -> int | None:
        """The pid of the client process; None if there is none."""
        return None if self._process is None else self._process.pid

    async def capacity(self) -> Resources:
        """The cluster's resources. Raises `WorkError`, also while machines of an earlier cluster may still run."""
        if self._settings.cluster is None:
            bodies: list[bytes] = []
            await self._request({"do": "capacity"}, [], bodies.append)
            return _CAPACITY.validate_json(bodies[0])
        await self._recover()
        return self._settings.within(Resources(1 << 20, 1 << 60, self._settings.gpu or 0))

    async def _recover(self) -> None:
        """Shut down a cluster that an earlier daemon left running, or whose shutdown failed. Raises `WorkError`."""
        may_have_crashed = not self._has_recovered and (self._folder / RECORDS).exists()
        if not may_have_crashed and not (self._folder / ORPHANS).exists():
            self._recovery_error = None
        elif self._recovery_error is None or time.monotonic() >= self._recover_at_s:
            try:
                await self._request({"do": "recover"}, [], lambda _body: None)
                self._recovery_error = None
            except WorkError as error:
                self._recovery_error = str(error)
                self._recover_at_s = time.monotonic() + RECOVERY_INTERVAL_S
        # After an error, the client process may have failed before it took over the record.
        self._has_recovered |= self._recovery_error is None or (self._folder / ORPHANS).exists()
        if self._recovery_error is not None:
            raise WorkError(self._recovery_error)

    async def worker_loads(self) -> list[dict[str, Load]]:
        """Each worker's load by pool. Raises `WorkError`."""
        if not self._responses:
            # Without work there is nothing to measure, and a request would keep an idle cluster running.
            return []
        bodies: list[bytes] = []
        await self._request({"do": "load"}, [], bodies.append)
        return _LOADS.validate_json(bodies[0])

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        pending = dict(enumerate(work.items))
        policy = {"needs_sandbox": self._needs_sandbox(work.program), "unconfined": self._unconfined}

        def on_item_result(body: bytes) -> None:
            result = _RESULT.validate_python(read_json(body))
            del pending[result.index]
            on_result(result)

        for _ in range(STARTS_MAX):
            parts = [_WORK.dump_json(replace(work, items=list(pending.values()))), json.dumps(list(pending)).encode()]
            try:
                await self._request({"do": "run", "policy": policy}, parts, on_item_result)
                return
            except _ProcessExited as error:
                reason = str(error)
        raise WorkError(f"The Dask client process exited {STARTS_MAX} times: {reason}")

    def remote_process(self) -> RemoteProcess:
        """A handle with which to start a process on one of the cluster's workers."""
        return RemoteProcess(self._request, lambda: self.pid)

    def processes(self) -> list[tuple[str, int]]:
        """Empty, because items run on other machines."""
        return []

    async def vacate(self, pool: str) -> None:
        """Does nothing: the workers stop their own idle processes."""

    async def close(self) -> None:
        """Stop the client process, and the cluster if it was started here."""
        if self._idle is not None:
            self._idle.cancel()
        process, self._process = self._process, None
        if process is not None:
            await process.close(END_S)
        if self._reading is not None:
            await self._reading

    async def _request(self, request: Mapping[str, Any], parts: list[bytes], on_body: Callable[[bytes], None]) -> None:
        """Send a request and pass each response body to `on_body`. Raises `WorkError`, `_ProcessExited`."""
        process = await self._ensure_started()
        if self._idle is not None:
            self._idle.cancel()
        id_, has_ended = next(self._ids), False
        responses = self._responses[id_] = asyncio.Queue()
        try:
            await self._send(process, {**request, "id": id_}, parts)
            while not isinstance(response := await responses.get(), str):
                header, body = response
                if "failure" not in header:
                    on_body(body)
                    continue
                has_ended = True
                if header["failure"] is not None:
                    raise WorkError(header["failure"])
                return
            has_ended = True
            raise _ProcessExited(response)
        finally:
            del self._responses[id_]
            if not has_ended:
                await self._send(process, {"do": "stop", "id": id_}, [])
            if not self._responses:
                self._idle = asyncio.get_running_loop().call_later(self._settings.idle_s, self._stop_idle)

    async def _send(self, process: ChildProcess, header: Mapping[str, Any], parts: list[bytes]) -> None:
        # `_read` reports it if the process has exited.
        with suppress(*GONE):
            async with self._sending:
                await process.send(header, parts)

    async def _ensure_started(self) -> ChildProcess:
        async with self._starting:
            if self._process is None or not self._process.lives:
                passed = {name: os.environ[name] for name in self._settings.environment if name in os.environ}
                self._process = await ChildProcess.start(
                    "Dask client process",
                    command("node.edge.compute.dask.process"),
                    {**child_environment(), **passed},
                )
                self._reading = asyncio.create_task(self._read(self._process))
                settings = self._settings.model_dump_json().encode()
                await self._send(self._process, {"folder": str(self._folder.absolute())}, [settings])
            return self._process

    async def _read(self, process: ChildProcess) -> None:
        """Dispatch responses to their requests. When the process exits, send the reason to all of them."""
        try:
            while True:
                text, length = await process.read_header()
                body = await process.read_body(length)
                header = read_object(text)
                if header["id"] in self._responses:
                    self._responses[header["id"]].put_nowait((header, body))
        except (FrameError, *GONE):
            reason = await process.why_it_ended()
        finally:
            await process.kill()
        for responses in self._responses.values():
            responses.put_nowait(reason)

    def _stop_idle(self) -> None:
        if not self._responses:
            self._ending = asyncio.create_task(self.close())
