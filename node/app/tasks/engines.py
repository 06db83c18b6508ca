"""Creates the work engine that a member's settings select."""

from pathlib import Path

from node.app.folder.settings import Settings
from node.app.tasks.builtin import is_builtin
from node.app.tasks.builtin.engine import CurrentBuiltins
from node.base.work import WorkEngine, WorkProgram
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.local import LocalEngine
from node.edge.compute.usage import whole_machine


def cluster_of(settings: Settings, root: Path) -> DaskEngine | None:
    """The engine for the Dask cluster of the member in `root`, if it has one. Tasks and training share it."""
    if not (settings.compute.scheduler or settings.compute.cluster):
        return None
    return DaskEngine(settings.compute, root, _needs_sandbox, unconfined=settings.learning.unconfined)


def engine_of(settings: Settings, cluster: DaskEngine | None = None) -> WorkEngine:
    """The engine that runs items on `cluster`, or without one on this machine."""
    if cluster is not None:
        return CurrentBuiltins(cluster)
    total = settings.compute.within(whole_machine())
    return CurrentBuiltins(LocalEngine(total, needs_sandbox=_needs_sandbox, unconfined=settings.learning.unconfined))


def _needs_sandbox(program: WorkProgram) -> bool:
    return not is_builtin(program)
