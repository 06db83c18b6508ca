"""The daemon's side of a Dask cluster: a process of its own that speaks to the cluster, started when it is needed."""

import asyncio
import json
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any, Final

from pydantic import TypeAdapter

from node.base.documents import read_json, read_object
from node.base.environment import child_environment
from node.base.work import ItemResult, Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.settings import Compute
from node.programs.background import command
from node.programs.framing import FrameError
from node.programs.process import GONE, ChildProcess

STARTS_MAX: Final = 5
"""How often a range is begun anew because the process ended."""
END_S: Final = 150.0
"""How long a cluster may take to end."""
RECORDS: Final = "compute.json"
_WORK: Final = TypeAdapter(WorkRange)
_RESULT: Final = TypeAdapter(ItemResult)


class _Gone(WorkError):
    """The process ended in the middle of a request."""


class DaskEngine:
    """Implements `WorkEngine`."""

    def __init__(
        self, terms: Compute, folder: Path, confines: Callable[[WorkProgram], bool], *, unconfined: bool = False
    ) -> None:
        """`folder` is the member's.

        `confines` selects the programs that need the sandbox; `unconfined` lets them run on workers that have none.
        """
        self._unconfined = unconfined
        self._terms = terms
        self._folder = folder
        self._confines = confines
        self._process: ChildProcess | None = None
        self._starting = asyncio.Lock()
        self._sending = asyncio.Lock()
        self._reading: asyncio.Task[None] | None = None
        self._ids = count()
        self._answers: dict[int, asyncio.Queue[tuple[Mapping[str, Any], bytes] | str]] = {}
        """What was answered to each request, or why nothing more will be."""
        self._idle: asyncio.TimerHandle | None = None
        self._has_looked = False

    @property
    def pid(self) -> int | None:
        """The number of the process that speaks to the cluster, for tests."""
        return None if self._process is None else self._process.pid

    async def capacity(self) -> Resources:
        """See `WorkEngine`. The first call also ends what an earlier daemon left running."""
        if self._terms.cluster is None:
            found: list[bytes] = []
            await self._ask({"do": "capacity"}, [], found.append)
            return TypeAdapter(Resources).validate_json(found[0])
        if not self._has_looked and (self._folder / RECORDS).exists():
            await self._ask({"do": "recover"}, [], lambda _body: None)
        self._has_looked = True
        return self._terms.within(Resources(1 << 20, 1 << 60, self._terms.gpu or 0))

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        """See `WorkEngine`."""
        left = dict(enumerate(work.items))
        policy = {"needs_sandbox": self._confines(work.program), "unconfined": self._unconfined}

        def ended(body: bytes) -> None:
            result = _RESULT.validate_python(read_json(body))
            del left[result.index]
            on_result(result)

        for _ in range(STARTS_MAX):
            parts = [_WORK.dump_json(replace(work, items=list(left.values()))), json.dumps(list(left)).encode()]
            try:
                await self._ask({"do": "run", "policy": policy}, parts, ended)
                return
            except _Gone as error:
                why = str(error)
        raise WorkError(f"The process that speaks to the Dask cluster ended {STARTS_MAX} times: {why}")

    def processes(self) -> list[tuple[str, int]]:
        """See `WorkEngine`. The work is done elsewhere."""
        return []

    async def vacate(self, pool: str) -> None:
        """See `WorkEngine`. There are none here; the cluster's machines end theirs when they are idle."""

    async def close(self) -> None:
        """See `WorkEngine`. A cluster that was started here ends, too."""
        if self._idle is not None:
            self._idle.cancel()
        process, self._process = self._process, None
        if process is not None:
            await process.close(END_S)
        if self._reading is not None:
            await self._reading

    async def _ask(self, request: Mapping[str, Any], parts: list[bytes], on_body: Callable[[bytes], None]) -> None:
        """Send a request and hand on its answers, until the last. Raises `WorkError`, `_Gone`."""
        process = await self._started()
        if self._idle is not None:
            self._idle.cancel()
        id_, has_ended = next(self._ids), False
        answers = self._answers[id_] = asyncio.Queue()
        try:
            await self._send(process, {**request, "id": id_}, parts)
            while not isinstance(answer := await answers.get(), str):
                header, body = answer
                if "failure" not in header:
                    on_body(body)
                    continue
                has_ended = True
                if header["failure"] is not None:
                    raise WorkError(header["failure"])
                return
            has_ended = True
            raise _Gone(answer)
        finally:
            del self._answers[id_]
            if not has_ended:
                await self._send(process, {"do": "stop", "id": id_}, [])
            if not self._answers:
                self._idle = asyncio.get_running_loop().call_later(self._terms.idle_s, self._end_idle)

    async def _send(self, process: ChildProcess, header: Mapping[str, Any], parts: list[bytes]) -> None:
        # If the process is gone, the reader says so.
        with suppress(*GONE):
            async with self._sending:
                await process.send(header, parts)

    async def _started(self) -> ChildProcess:
        async with self._starting:
            if self._process is None or not self._process.lives:
                passed = {name: os.environ[name] for name in self._terms.environment if name in os.environ}
                self._process = await ChildProcess.start(
                    "process that speaks to the Dask cluster",
                    command("node.edge.compute.dask.process"),
                    {**child_environment(), **passed},
                )
                self._reading = asyncio.create_task(self._read(self._process))
                terms = self._terms.model_dump_json().encode()
                await self._send(self._process, {"folder": str(self._folder.absolute())}, [terms])
            return self._process

    async def _read(self, process: ChildProcess) -> None:
        """Hand each answer to whoever asked; at the end tell all why there are no more."""
        try:
            while True:
                text, length = await process.read_header()
                body = await process.read_body(length)
                header = read_object(text)
                if header["id"] in self._answers:
                    self._answers[header["id"]].put_nowait((header, body))
        except (FrameError, *GONE):
            why = await process.why_it_ended()
        finally:
            await process.kill()
        for answers in self._answers.values():
            answers.put_nowait(why)

    def _end_idle(self) -> None:
        if not self._answers:
            self._ending = asyncio.create_task(self.close())
