"""Chooses the engine that runs tasks' items for a member, as its settings say."""

from pathlib import Path

from node.app.folder.settings import Settings
from node.app.tasks.builtin import is_shipped
from node.app.tasks.builtin.engine import CurrentBuiltins
from node.base.work import WorkEngine, WorkProgram
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.local import LocalEngine
from node.edge.compute.usage import whole_machine


def engine_of(settings: Settings, root: Path | None = None) -> WorkEngine:
    """The engine of the member in `root`; without it, this machine, for commands that run a program once.

    Built-in programs run without the sandbox.
    """

    def confines(program: WorkProgram) -> bool:
        return not is_shipped(program)

    unconfined = settings.learning.unconfined
    if root is not None and (settings.compute.scheduler or settings.compute.cluster):
        return CurrentBuiltins(DaskEngine(settings.compute, root, confines, unconfined=unconfined))
    total = settings.compute.within(whole_machine())
    return CurrentBuiltins(LocalEngine(total, confines=confines, unconfined=unconfined))
