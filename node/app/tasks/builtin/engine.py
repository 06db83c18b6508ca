"""Replaces earlier versions of built-in task programs with the current ones, before any engine sees them."""

from collections.abc import Callable, Sequence
from dataclasses import replace

from node.app.tasks.builtin import program_to_run
from node.base.work import ItemResult, Resources, WorkEngine, WorkRange


class CurrentBuiltins:
    """Implements `WorkEngine` around a local or Dask engine."""

    def __init__(self, engine: WorkEngine) -> None:
        self.inner = engine

    async def run(self, work: WorkRange, on_result: Callable[[ItemResult], None]) -> None:
        await self.inner.run(replace(work, program=program_to_run(work.program)), on_result)

    async def capacity(self) -> Resources:
        return await self.inner.capacity()

    def processes(self) -> Sequence[tuple[str, int]]:
        return self.inner.processes()

    async def vacate(self, pool: str) -> None:
        await self.inner.vacate(pool)

    async def close(self) -> None:
        await self.inner.close()
