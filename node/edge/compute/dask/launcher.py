"""Runs items on a machine of a Dask cluster, in the same confined processes as the local engine.

These functions are called by Dask's worker on its event loop. They import Lepton, which must be installed there.
"""

import asyncio
import shutil
import tempfile
import time
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any, Final

from distributed import get_worker

from node.base.work import ItemResult, Resources, WorkError, WorkRange
from node.edge.compute.local import LocalEngine
from node.edge.compute.usage import whole_machine

SILENCE_S: Final = 120.0
"""If whoever asked for an item is silent for this long, it is gone, and the item is stopped."""
LOOK_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class Inputs:
    """What a range reads, as bytes by path; it is copied once to each machine that runs items of the range."""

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
    """What this process keeps between items."""

    def __init__(self) -> None:
        worker = get_worker()
        here = whole_machine()
        memory = worker.memory_manager.memory_limit or here.memory_bytes
        self.engine = LocalEngine(Resources(worker.state.nthreads, memory, here.gpu))
        self.folder = Path(tempfile.mkdtemp(prefix="lepton-", dir=worker.local_directory))
        self.running: dict[str, set[asyncio.Task[None]]] = {}
        """By range."""
        self.heard: dict[str, float] = {}
        """When each client was last heard of."""


async def run_item(
    client: str, range_id: str, work: WorkRange, inputs: Inputs, index: int, item: Any, policy: Mapping[str, bool]
) -> Ended:
    """Run one item of a range; `policy` has the options of `LocalEngine.run_as`. Raises `WorkError`."""
    machine = _here()
    place = machine.folder / range_id
    if not place.exists():
        await asyncio.to_thread(_unpack, inputs, place)
    data = None if not inputs.data else place / "data" / ("" if inputs.is_folder else next(iter(inputs.data)))
    found: list[ItemResult] = []
    with tempfile.TemporaryDirectory(dir=machine.folder) as out:
        files = {name: place / "files" / name for name in inputs.files}
        one = replace(work, items=[item], data=data, files=files, out=Path(out), seed=work.seed_of(index))
        running = asyncio.create_task(machine.engine.run_as(one, found.append, **policy))
        machine.running.setdefault(range_id, set()).add(running)
        machine.heard.setdefault(client, time.monotonic())
        try:
            while not (await asyncio.wait([running], timeout=LOOK_S))[0]:
                if time.monotonic() > machine.heard[client] + SILENCE_S:
                    running.cancel()
            running.result()
        except asyncio.CancelledError as error:
            raise WorkError("The item was stopped.") from error
        finally:
            machine.running[range_id].discard(running)
        written = await asyncio.to_thread(_files_in, Path(out, "0"))
    return Ended(replace(found[0], index=index), written)


async def keep_alive(client: str, ranges: Collection[str]) -> None:
    """Say that this client still waits for these ranges. What runs for others of its ranges is stopped."""
    machine = _here()
    machine.heard[client] = time.monotonic()
    for range_id in [one for one in machine.running if one.startswith(client) and one not in ranges]:
        for task in machine.running.pop(range_id):
            task.cancel()
        await asyncio.to_thread(shutil.rmtree, machine.folder / range_id, ignore_errors=True)


@cache
def _here() -> _Machine:
    return _Machine()


def _files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.glob("*")}


def _unpack(inputs: Inputs, place: Path) -> None:
    """Write the inputs; whole or not at all, as several items begin at the same time."""
    draft = Path(tempfile.mkdtemp(dir=place.parent))
    for folder, files in (("data", inputs.data), ("files", inputs.files)):
        (draft / folder).mkdir()
        for name, content in files.items():
            path = draft / folder / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
    try:
        draft.rename(place)
    except OSError:
        # Another item was quicker.
        shutil.rmtree(draft)
