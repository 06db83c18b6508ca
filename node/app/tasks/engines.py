"""Creates the work engine that a member's settings select."""

from pathlib import Path

from node.app.folder.settings import Settings
from node.app.tasks.builtin import is_builtin
from node.app.tasks.builtin.engine import CurrentBuiltins
from node.base.work import WorkEngine, WorkProgram
from node.edge.compute.dask.engine import DaskEngine
from node.edge.compute.local import LocalEngine
from node.edge.compute.usage import whole_machine


def engine_of(settings: Settings, root: Path | None = None) -> WorkEngine:
    """The engine of the member in `root`. Without `root`, a local engine for commands that run a program once.

    Built-in programs run without the sandbox.
    """

    def needs_sandbox(program: WorkProgram) -> bool:
        return not is_builtin(program)

    unconfined = settings.learning.unconfined
    if root is not None and (settings.compute.scheduler or settings.compute.cluster):
        return CurrentBuiltins(DaskEngine(settings.compute, root, needs_sandbox, unconfined=unconfined))
    total = settings.compute.within(whole_machine())
    return CurrentBuiltins(LocalEngine(total, needs_sandbox=needs_sandbox, unconfined=unconfined))
