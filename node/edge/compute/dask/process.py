"""The process between the daemon and a Dask cluster: it is told ranges as JSON, and has none of Lepton's keys.

It ends, and its cluster with it, when the daemon closes its stdin or dies.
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

from distributed import Client, Security
from pydantic import TypeAdapter

from node.base.work import ItemResult, Resources, WorkError, WorkRange
from node.edge.compute.dask.cluster import OwnCluster
from node.edge.compute.dask.launcher import Ended, Inputs, keep_alive, run_item
from node.edge.compute.settings import Compute
from node.edge.compute.slots import Left, Room
from node.programs.framing import read_request
from node.programs.serving import Answer, take_stdout

CONNECT_S: Final = 30
ALIVE_S: Final = 10.0
TRIES_MAX: Final = 10
"""How often an item is begun anew because machines of the cluster were lost."""
WORK: Final = TypeAdapter(WorkRange)
RESULT: Final = TypeAdapter(ItemResult)
AMOUNT: Final = TypeAdapter(Resources)
ANY: Final = Resources(1 << 20, 1 << 60, 1 << 10)


class _Range:
    """A range that runs."""

    def __init__(self, name: str, work: WorkRange, places: list[int], policy: Mapping[str, bool]) -> None:
        """`places` are those of the items in the range as it was first asked for; `policy` is the sandbox's."""
        self.name = name
        self.work = work
        self.places = places
        self.policy = policy
        self.terms = replace(work, items=(), data=None, files={}, out=None)
        """What the cluster's machines are told."""
        self.inputs: tuple[Client, Any] | None = None
        """Where the cluster keeps them, and for which client."""
        self.sending = asyncio.Lock()


class Process:
    """Answers the daemon's requests."""

    def __init__(self, terms: Compute, folder: Path, answer: Answer) -> None:
        self._terms = terms
        self._folder = folder
        self._answer = answer
        self._own = None if terms.cluster is None else OwnCluster(terms, folder / "compute.json")
        self._name = secrets.token_hex(8)
        self._client: Client | None = None
        self._connecting = asyncio.Lock()
        self._room = Room(ANY)
        self._requests: dict[int, asyncio.Task[None]] = {}
        self._ranges: set[str] = set()

    async def serve(self, stream: BinaryIO) -> None:
        """Until the stream of requests closes."""
        alive = asyncio.create_task(self._keep_alive())
        while (request := await asyncio.to_thread(read_request, stream)) is not None:
            self._take(*request)
        alive.cancel()
        for task in self._requests.values():
            task.cancel()
        await asyncio.gather(alive, *self._requests.values(), return_exceptions=True)
        await self._disconnect()

    def _take(self, header: Mapping[str, Any], parts: list[bytes]) -> None:
        id_ = header["id"]
        match header["do"]:
            case "run":
                range_ = _Range(
                    f"{self._name}-{id_}", WORK.validate_json(parts[0]), json.loads(parts[1]), header["policy"]
                )
                work = self._run(id_, range_)
            case "capacity":
                work = self._tell_capacity(id_)
            case "recover":
                work = self._disconnect()
            case _:
                if id_ in self._requests:
                    self._requests[id_].cancel()
                return
        self._requests[id_] = asyncio.create_task(self._answered(id_, work))

    async def _answered(self, id_: int, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
            self._answer({"id": id_, "failure": None}, [])
        except WorkError as error:
            self._answer({"id": id_, "failure": str(error)}, [])
        finally:
            del self._requests[id_]

    async def _tell_capacity(self, id_: int) -> None:
        await self._connected()
        self._answer({"id": id_}, [AMOUNT.dump_json(self._room.total)])

    async def _run(self, id_: int, range_: _Range) -> None:
        await self._connected()
        self._ranges.add(range_.name)
        try:
            await self._room.fill(range_.work, lambda left, _gpus: self._run_in_turn(id_, range_, left))
        finally:
            self._ranges.discard(range_.name)
            await self._say_alive()

    async def _run_in_turn(self, id_: int, range_: _Range, left: Left) -> None:
        while left:
            index, item = left.popleft()
            ended = await self._run_one(range_, range_.places[index], item)
            if range_.work.out is not None:
                await asyncio.to_thread(_write, range_.work.out / str(ended.result.index), ended.files)
            self._answer({"id": id_}, [RESULT.dump_json(ended.result)])

    async def _run_one(self, range_: _Range, index: int, item: Any) -> Ended:
        """Run an item on some machine, and again where one is lost. Raises `WorkError`."""
        why: BaseException | None = None
        for _ in range(TRIES_MAX):
            client = await self._connected()
            try:
                terms = (self._name, range_.name, range_.terms, await _sent(range_, client), index, item)
                ended: Ended = await client.submit(run_item, *terms, range_.policy, pure=False)
                return ended
            except WorkError:
                raise
            except (Exception, asyncio.CancelledError) as error:
                # Dask has many errors for lost machines, and one of them looks as if this task had been cancelled.
                task = asyncio.current_task()
                if task is not None and task.cancelling():
                    raise
                why = error
            # They may have been on the lost machine alone.
            range_.inputs = None
            await asyncio.sleep(1)
        raise WorkError(f"The Dask cluster lost an item {TRIES_MAX} times: {why}")

    async def _connected(self) -> Client:
        """The client of a cluster that runs; a new one where it was lost. Raises `WorkError`."""
        async with self._connecting:
            if self._client is not None and self._client.status == "running":
                return self._client
            await self._disconnect()
            client = Client(
                self._terms.scheduler if self._own is None else await self._own.start(),
                security=self._security(),
                asynchronous=True,
                timeout=CONNECT_S,
            )
            try:
                self._client = await client
                await client.wait_for_workers(1, timeout=CONNECT_S)
                found = await client.scheduler.identity(n_workers=0)
                # Dask does not count GPUs, so the cluster has as many as the settings say.
                whole = Resources(
                    found["total_threads"], found["total_memory"] or ANY.memory_bytes, self._terms.gpu or 0
                )
                self._room.total = self._terms.within(whole)
            except (OSError, TimeoutError) as error:
                await self._disconnect()
                raise WorkError(
                    f"The Dask cluster {self._terms.scheduler or self._terms.cluster} can't be used: {error}. See "
                    "[compute] in node.toml."
                ) from error
            return client

    def _security(self) -> Security | None:
        """For a cluster at an address; one that was started here brings its own."""
        files = {
            "tls_ca_file": self._terms.ca_file,
            "tls_client_cert": self._terms.cert_file,
            "tls_client_key": self._terms.key_file,
        }
        found = {name: str(self._folder / file) for name, file in files.items() if file is not None}
        return Security(require_encryption=True, **found) if found else None

    async def _disconnect(self) -> None:
        """Leave the cluster; end it if it is our own. Raises `WorkError` if some of it may still run."""
        client, self._client = self._client, None
        if client is not None:
            await client.close()
        if self._own is not None:
            await self._own.end()

    async def _keep_alive(self) -> None:
        while True:
            await asyncio.sleep(ALIVE_S)
            await self._say_alive()
            if self._own is not None and self._own.over_budget is not None:
                # What still runs tries to start another cluster, and hears why it may not.
                async with self._connecting:
                    with suppress(WorkError):
                        await self._disconnect()

    async def _say_alive(self) -> None:
        client = self._client
        if client is not None and client.status == "running":
            # A lost cluster is noticed where items are waited for.
            with suppress(OSError):
                await client.run(keep_alive, self._name, sorted(self._ranges), on_error="ignore")


async def _sent(range_: _Range, client: Client) -> Any:
    """The range's inputs in the cluster's memory."""
    async with range_.sending:
        if range_.inputs is None or range_.inputs[0] is not client:
            inputs = await asyncio.to_thread(_read, range_.work)
            # Under a key of its own: with a shared one, a range that ends may delete what the next has just sent.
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
    """Serve the daemon; the first request brings the settings, which may hold passwords, and the member's folder."""
    answer, stream = take_stdout(), os.fdopen(os.dup(0), "rb")
    begun = read_request(stream)
    if begun is None:
        return
    header, (terms,) = begun

    async def serve() -> None:
        await Process(Compute.model_validate_json(terms), Path(header["folder"]), answer).serve(stream)

    asyncio.run(serve())
