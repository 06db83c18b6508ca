"""Runs items on a Dask worker, with the local engine and its sandbox.

Dask calls these functions on the worker's event loop, so Lepton must be installed there. `get_worker` works only in a
task, so the functions for `Client.run` take `dask_worker`, which Dask passes by that name.
"""

import asyncio
import logging
import shutil
import tempfile
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, Final

from distributed import Worker, get_worker

from node.base.sandbox.seccomp import filter_warning
from node.base.work import ItemResult, Resources, WorkError, WorkRange
from node.edge.compute.local import LocalEngine
from node.edge.compute.meter import Load, Meter
from node.edge.compute.usage import whole_machine

HEARTBEAT_TIMEOUT_S: Final = 120.0
"""A client's items are stopped, and their inputs deleted, when it has sent no heartbeat for this long."""


@dataclass(frozen=True, slots=True)
class Inputs:
    """The contents of a range's input files, by path. They are copied once to each worker."""

    data: Mapping[str, bytes]
    """One file, or the files of a folder."""
    is_folder: bool
    files: Mapping[str, bytes]


@dataclass(frozen=True, slots=True)
class Ended:
    """An item's result, with its files."""

    result: ItemResult
    files: Mapping[str, bytes]


class _Machine:
    """The state that a worker keeps between items."""

    def __init__(self, worker: Worker) -> None:
        if (warning := filter_warning()) is not None:
            logging.getLogger(__name__).warning(warning)
        here = whole_machine()
        memory = worker.memory_manager.memory_limit or here.memory_bytes
        self.engine = LocalEngine(Resources(worker.state.nthreads, memory, here.gpu))
        self.folder = Path(tempfile.mkdtemp(prefix="lepton-", dir=worker.local_directory))
        self.running: dict[str, set[asyncio.Task[None]]] = {}
        """By range."""
        self.watchdogs: dict[str, asyncio.Task[None]] = {}
        """By client. Each heartbeat replaces one."""
        self.meters: defaultdict[str, Meter] = defaultdict(Meter)
        """By client."""

    def watch(self, client: str) -> None:
        """Start the timeout for a client's next heartbeat, unless it is running."""
        if client not in self.watchdogs:
            self.watchdogs[client] = asyncio.create_task(self._expire(client))

    async def end_ranges(self, client: str, keep: Collection[str] = ()) -> None:
        """Stop a client's ranges, and delete their inputs."""
        ended = [name for name in self.running if name.startswith(client) and name not in keep]
        for range_id in ended:
            for task in self.running.pop(range_id):
                task.cancel()
        for range_id in ended:
            await asyncio.to_thread(shutil.rmtree, self.folder / range_id, ignore_errors=True)

    async def _expire(self, client: str) -> None:
        await asyncio.sleep(HEARTBEAT_TIMEOUT_S)
        del self.watchdogs[client]
        await self.end_ranges(client)


async def run_item(
    client: str, range_id: str, work: WorkRange, inputs: Inputs, index: int, item: Any, policy: Mapping[str, bool]
) -> Ended:
    """Run one item of a range; `policy` has the options of `LocalEngine.run_as`. Raises `WorkError`."""
    machine = _machine(get_worker())
    folder = machine.folder / range_id
    if not folder.exists():
        await asyncio.to_thread(_unpack, inputs, folder)
    data = None if not inputs.data else folder / "data" / ("" if inputs.is_folder else next(iter(inputs.data)))
    results: list[ItemResult] = []
    with tempfile.TemporaryDirectory(dir=machine.folder) as out:
        files = {name: folder / "files" / name for name in inputs.files}
        single = replace(work, items=[item], data=data, files=files, out=Path(out), seed=work.seed_of(index))
        # Several members may share the worker, and each measures only its own pools.
        single = replace(single, pool=f"{client}/{work.pool}")
        running = asyncio.create_task(machine.engine.run_as(single, results.append, **policy))
        items = machine.running.setdefault(range_id, set())
        items.add(running)
        machine.watch(client)
        try:
            await asyncio.wait([running])
            running.result()
        except asyncio.CancelledError as error:
            raise WorkError("The item was stopped.") from error
        finally:
            items.discard(running)
        written = await asyncio.to_thread(_files_in, Path(out, "0"))
    return Ended(replace(results[0], index=index), written)


async def keep_alive(client: str, ranges: Collection[str], dask_worker: Worker) -> None:
    """Record a client's heartbeat, and stop its ranges that are not listed."""
    machine = _machine(dask_worker)
    if client in machine.watchdogs:
        machine.watchdogs.pop(client).cancel()
    if ranges:
        machine.watch(client)
    await machine.end_ranges(client, keep=ranges)


async def measure(client: str, dask_worker: Worker) -> dict[str, Load]:
    """The load of a client's pools on this worker, since the last call."""
    machine, prefix = _machine(dask_worker), f"{client}/"
    own = [(pool.removeprefix(prefix), pid) for pool, pid in machine.engine.processes() if pool.startswith(prefix)]
    return dict((await asyncio.to_thread(machine.meters[client].measure, own)).pools)


@cache
def _machine(worker: Worker) -> _Machine:
    return _Machine(worker)


def _files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.glob("*")}


def _unpack(inputs: Inputs, destination: Path) -> None:
    """Write the inputs atomically, because several items start concurrently."""
    draft = Path(tempfile.mkdtemp(dir=destination.parent))
    for folder, files in (("data", inputs.data), ("files", inputs.files)):
        (draft / folder).mkdir()
        for name, content in files.items():
            path = draft / folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
    try:
        draft.rename(destination)
    except OSError:
        # Another item was quicker.
        shutil.rmtree(draft)
