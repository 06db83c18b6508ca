"""The Dask client process. It receives ranges of task items from the daemon as JSON, and holds none of Lepton's keys.

When the daemon closes its stdin or dies, it exits and shuts down any cluster that it started.
"""

import asyncio
import json
import os
import secrets
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, BinaryIO, Final

from distributed import Client
from pydantic import TypeAdapter

from node.base.clusters import ClusterCapacity
from node.base.sandbox.framing import read_request
from node.base.sandbox.serving import Answer, take_stdout
from node.base.work import ItemResult, Resources, WorkError, WorkRange
from node.edge.compute.dask.cluster import ManagedCluster
from node.edge.compute.dask.launcher import Ended, Inputs, keep_alive, measure, run_item
from node.edge.compute.dask.pipes import Pipes
from node.edge.compute.dask.probe import PROBE_S, capacity_of, probe, security_of
from node.edge.compute.meter import Load
from node.edge.compute.settings import Compute
from node.edge.compute.slots import PendingItems, Room

CONNECT_S: Final = 30
HEARTBEAT_INTERVAL_S: Final = 10.0
TRIES_MAX: Final = 10
"""The maximum number of attempts at an item when workers are lost."""
WORK: Final = TypeAdapter(WorkRange)
RESULT: Final = TypeAdapter(ItemResult)
CAPACITY: Final = TypeAdapter(ClusterCapacity)
LOADS: Final = TypeAdapter(list[dict[str, Load]])
ANY: Final = Resources(1 << 20, 1 << 60, 1 << 10)


class _Range:
    """A running range."""

    def __init__(self, name: str, work: WorkRange, indexes: list[int], policy: Mapping[str, bool]) -> None:
        """`indexes` are the items' indexes in the original range. `policy` is the sandbox policy."""
        self.name = name
        self.work = work
        self.indexes = indexes
        self.policy = policy
        self.terms = replace(work, items=(), data=None, files={}, out=None)
        """The range without its items and paths, as sent to the workers."""
        self.inputs: tuple[Client, Any] | None = None
        """The client that scattered the inputs, and their future."""
        self.sending = asyncio.Lock()


class Process:
    """Serves the daemon's requests."""

    def __init__(self, settings: Compute, folder: Path, respond: Answer) -> None:
        self._settings = settings
        self._folder = folder
        self._respond = respond
        self._own = None if settings.cluster is None else ManagedCluster(settings, folder)
        self._name = secrets.token_hex(8)
        self._client: Client | None = None
        self._connecting = asyncio.Lock()
        self._slots = Room(ANY)
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._ranges: set[str] = set()
        self._pipes = Pipes(self._ensure_connected, self._queued_jobs)
        self._is_ready = False
        """Whether a worker has joined since the client connected."""
        self._beat: Any = None

    async def serve(self, stream: BinaryIO) -> None:
        """Serve until the request stream closes."""
        alive = asyncio.create_task(self._keep_alive())
        while (request := await asyncio.to_thread(read_request, stream)) is not None:
            self._dispatch(*request)
        alive.cancel()
        for task in self._requests.values():
            task.cancel()
        await asyncio.gather(alive, *self._requests.values(), return_exceptions=True)
        await self._pipes.close()
        await self._disconnect()

    def _dispatch(self, header: Mapping[str, Any], parts: list[bytes]) -> None:
        id_ = header["id"]
        match header["do"]:
            case "run":
                range_ = _Range(
                    f"{self._name}-{id_}", WORK.validate_json(parts[0]), json.loads(parts[1]), header["policy"]
                )
                work = self._run(id_, range_)
            case "capacity":
                work = self._report_capacity(id_)
            case "load":
                work = self._report_load(id_)
            case "pipe":
                work = self._pipes.serve(header, parts, lambda body: self._respond({"id": id_}, [body]))
            case "recover":
                work = self._recover()
            case _:
                if id_ in self._requests:
                    self._requests[id_].cancel()
                return
        self._requests[id_] = asyncio.create_task(self._run_request(id_, work))

    async def _run_request(self, id_: int, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
            self._respond({"id": id_, "failure": None}, [])
        except WorkError as error:
            self._respond({"id": id_, "failure": str(error)}, [])
        except Exception as error:
            # Dask raises many kinds of errors. Without a response, the daemon would wait forever.
            self._respond({"id": id_, "failure": f"The Dask client failed: {error!r}. See [compute] in node.toml."}, [])
        finally:
            del self._requests[id_]

    async def _report_capacity(self, id_: int) -> None:
        capacity = await probe(self._settings, self._folder)
        self._slots.resize(capacity)
        self._respond({"id": id_}, [CAPACITY.dump_json(capacity)])

    async def _recover(self) -> None:
        """Stop what an earlier cluster has left, unless another request has done so in order to start a new one."""
        if self._client is None and not self._connecting.locked():
            async with self._connecting:
                await self._disconnect()

    async def _report_load(self, id_: int) -> None:
        """Respond with each worker's load by pool. Never connects, because that could start a cluster."""
        loads = {}
        if self._client is not None and self._client.status == "running":
            async with asyncio.timeout(PROBE_S):
                loads = await self._client.run(measure, self._name, on_error="ignore")
        self._respond({"id": id_}, [LOADS.dump_json(list(loads.values()))])

    async def _run(self, id_: int, range_: _Range) -> None:
        await self._ensure_connected()
        self._ranges.add(range_.name)
        try:
            await self._slots.fill(range_.work, lambda pending: self._run_sequentially(id_, range_, pending))
        finally:
            self._ranges.discard(range_.name)
            await self._send_heartbeat()

    async def _run_sequentially(self, id_: int, range_: _Range, pending: PendingItems) -> None:
        while pending:
            index, item = pending.popleft()
            output = await self._run_one(range_, range_.indexes[index], item)
            if range_.work.out is not None:
                await asyncio.to_thread(_write, range_.work.out / str(output.result.index), output.files)
            self._respond({"id": id_}, [RESULT.dump_json(output.result)])

    async def _run_one(self, range_: _Range, index: int, item: Any) -> Ended:
        """Run an item on any worker, retrying if the worker is lost. Raises `WorkError`."""
        last_error: BaseException | None = None
        for _ in range(TRIES_MAX):
            client = await self._ensure_connected()
            try:
                arguments = (self._name, range_.name, range_.terms, await _scatter(range_, client), index, item)
                output: Ended = await client.submit(run_item, *arguments, range_.policy, pure=False)
                return output
            except WorkError:
                raise
            except (Exception, asyncio.CancelledError) as error:
                # Dask has many errors for lost machines, and one of them looks as if this task had been cancelled.
                task = asyncio.current_task()
                if task is not None and task.cancelling():
                    raise
                last_error = error
            # The lost worker may have had the only copy.
            range_.inputs = None
            await asyncio.sleep(1)
        raise WorkError(f"The Dask cluster lost an item {TRIES_MAX} times: {last_error}")

    async def _ensure_connected(self) -> Client:
        """A connected client, reconnecting if necessary. Raises `WorkError`."""
        async with self._connecting:
            has_expired = self._own is not None and self._own.has_expired
            try:
                if self._client is None or self._client.status != "running" or has_expired:
                    await self._connect()
                # A request that was cancelled while it waited has left its place in the queue to this one.
                if not self._is_ready:
                    await self._wait_for_worker(self._client)
            except WorkError:
                await self._disconnect()
                raise
            except OSError as error:
                await self._disconnect()
                raise WorkError(
                    f"The Dask cluster {self._settings.scheduler or self._settings.cluster} cannot be used: {error}. "
                    "See [compute] in node.toml."
                ) from error
            return self._client

    async def _connect(self) -> None:
        await self._disconnect()
        security = security_of(self._settings, self._folder)
        address = self._settings.scheduler if self._own is None else await self._own.start()
        self._client = await Client(address, security=security, asynchronous=True, timeout=CONNECT_S)

    async def _wait_for_worker(self, client: Client) -> None:
        async def has_worker() -> bool:
            return bool(await client.nthreads())

        if self._own is None:
            await client.wait_for_workers(1, timeout=CONNECT_S)
        else:
            await self._own.wait_for_worker(has_worker)
        capacity = capacity_of(self._settings, await client.scheduler.identity(n_workers=-1))
        # A cluster that was started here may still be adding workers.
        self._slots.resize(capacity if self._own is None else self._settings.within(replace(ANY, gpu=capacity.gpu)))
        self._is_ready = True

    def _queued_jobs(self) -> list[str]:
        return [] if self._own is None else self._own.queued_jobs

    async def _disconnect(self) -> None:
        """Disconnect, and shut the cluster down if it was started here. Raises `WorkError` if machines may remain."""
        client, self._client = self._client, None
        self._is_ready = False
        if client is not None:
            await client.close()
        if self._own is not None:
            await self._own.end()

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_INTERVAL_S)
            await self._send_heartbeat()
            await self._tend_cluster()
            if self._own is not None and self._own.over_budget is not None:
                # Running ranges will try to start another cluster, and fail with the budget error.
                async with self._connecting:
                    with suppress(WorkError):
                        await self._disconnect()

    async def _tend_cluster(self) -> None:
        if self._own is None or self._client is None or self._client.status != "running":
            return
        if not self._own.has_expired:
            # Training is no Dask task, so the scheduler would reach its idle timeout in the middle of a job.
            self._beat = self._client.submit(int, pure=False)
            return
        # Task items would wait for a worker forever. They start new batch jobs when they lose the client.
        async with self._connecting:
            if self._own.has_expired:
                with suppress(WorkError):
                    await self._disconnect()

    async def _send_heartbeat(self) -> None:
        client = self._client
        if client is not None and client.status == "running":
            # A lost cluster is detected by the tasks that wait for items.
            with suppress(OSError):
                await client.run(keep_alive, self._name, sorted(self._ranges), on_error="ignore")


async def _scatter(range_: _Range, client: Client) -> Any:
    """Scatter the range's inputs once per client, and return their future."""
    async with range_.sending:
        if range_.inputs is None or range_.inputs[0] is not client:
            inputs = await asyncio.to_thread(_read, range_.work)
            # Use a unique key: with a content hash, a finishing range could delete the next one's inputs.
            range_.inputs = client, await client.scatter(inputs, broadcast=True, hash=False)
        return range_.inputs[1]


def _read(work: WorkRange) -> Inputs:
    data: dict[str, bytes] = {}
    is_folder = work.data is not None and work.data.is_dir()
    if work.data is not None:
        paths = [path for path in work.data.rglob("*") if path.is_file()] if is_folder else [work.data]
        data = {str(path.relative_to(work.data)) if is_folder else path.name: path.read_bytes() for path in paths}
    return Inputs(data, is_folder, {name: path.read_bytes() for name, path in work.files.items()})


def _write(folder: Path, files: Mapping[str, bytes]) -> None:
    for name, content in files.items():
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def main() -> None:
    """Serve the daemon. The first request has the member's folder and the settings, which may contain passwords."""
    respond, stream = take_stdout(), os.fdopen(os.dup(0), "rb")
    first = read_request(stream)
    if first is None:
        return
    header, (settings,) = first

    async def serve() -> None:
        await Process(Compute.model_validate_json(settings), Path(header["folder"]), respond).serve(stream)

    asyncio.run(serve())
