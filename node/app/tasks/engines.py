"""Creates the work engine that a member's settings select."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from node.app.folder.program_files import hidden_paths
from node.app.folder.settings import Folder, Settings
from node.app.tasks.builtin import is_builtin, program_to_run
from node.base.cgroups import worker_memory_mb
from node.base.work import ItemResult, Resources, WorkEngine, WorkProgram, WorkRange
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.local import LocalEngine
from node.edge.compute.usage import whole_machine


class MemberEngine:
    """Implements `WorkEngine` around a local or Dask engine.

    It gives each range the member's private paths, and the current version of a built-in program.
    """

    def __init__(self, engine: WorkEngine, hidden: Callable[[], Sequence[Path]]) -> None:
        self.inner = engine
        self._hidden = hidden

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        hidden = tuple(await asyncio.to_thread(self._hidden))
        await self.inner.run(replace(work, program=program_to_run(work.program), hidden=hidden), on_result)

    async def capacity(self) -> Resources:
        return await self.inner.capacity()

    def processes(self) -> Sequence[tuple[str, int]]:
        return self.inner.processes()

    async def vacate(self, pool: str) -> None:
        await self.inner.vacate(pool)

    async def close(self) -> None:
        await self.inner.close()


def cluster_of(settings: Settings, root: Path) -> DaskEngine | None:
    """The engine for the Dask cluster of the member in `root`, if it has one. Tasks and training share it."""
    if not (settings.compute.scheduler or settings.compute.cluster):
        return None
    return DaskEngine(settings.compute, root, _needs_sandbox, unconfined=settings.learning.unconfined)


def engine_of(settings: Settings, root: Path, cluster: DaskEngine | None = None) -> WorkEngine:
    """The engine that runs items on `cluster`, or without one on this machine."""
    hidden = partial(hidden_paths, Folder(root), settings)
    if cluster is not None:
        return MemberEngine(cluster, hidden)
    compute = settings.compute.model_copy(update={"memory_mb": settings.compute.memory_mb or worker_memory_mb()})
    total = compute.within(whole_machine())
    local = LocalEngine(total, needs_sandbox=_needs_sandbox, unconfined=settings.learning.unconfined)
    return MemberEngine(local, hidden)


def _needs_sandbox(program: WorkProgram) -> bool:
    return not is_builtin(program)
