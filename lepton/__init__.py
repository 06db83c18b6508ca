"""Lepton for training scripts and notebooks. Names are imported on first use, so that `import lepton` is fast."""

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from node import __version__

if TYPE_CHECKING:
    from lepton import testing as testing
    from node.api.blocking import connect, local_stats
    from node.api.simulation.client import simulate
    from node.api.simulation.rehearsal import rehearse
    from node.api.simulation.request import SimulationError
    from node.api.simulation.result import Simulation
    from node.learning.script.batching import batches
    from node.learning.script.environment import ScriptError, data_path, is_evaluation, total_rounds
    from node.learning.script.lightning import LightningCallback as LightningCallback
    from node.learning.script.loop import Round, rounds
    from node.learning.script.private_loop import private
    from node.learning.script.sums import load_sums, same
    from node.learning.script.sums import sum as sum
    from node.learning.script.trainer import TrainerCallback as TrainerCallback

_MODULES: Final[dict[str, str]] = {
    "LightningCallback": "node.learning.script.lightning",
    "TrainerCallback": "node.learning.script.trainer",
    "Round": "node.learning.script.loop",
    "ScriptError": "node.learning.script.environment",
    "batches": "node.learning.script.batching",
    "Simulation": "node.api.simulation.result",
    "SimulationError": "node.api.simulation.request",
    "connect": "node.api.blocking",
    "data_path": "node.learning.script.environment",
    "is_evaluation": "node.learning.script.environment",
    "load_sums": "node.learning.script.sums",
    "local_stats": "node.api.blocking",
    "private": "node.learning.script.private_loop",
    "rehearse": "node.api.simulation.rehearsal",
    "rounds": "node.learning.script.loop",
    "same": "node.learning.script.sums",
    "simulate": "node.api.simulation.client",
    "sum": "node.learning.script.sums",
    "total_rounds": "node.learning.script.environment",
}
"""The module that defines each public name."""

# The callbacks are left out, because each imports its framework. So is `sum`, which would replace Python's.
__all__ = [
    "Round",
    "ScriptError",
    "Simulation",
    "SimulationError",
    "__version__",
    "batches",
    "connect",
    "data_path",
    "is_evaluation",
    "load_sums",
    "local_stats",
    "private",
    "rehearse",
    "rounds",
    "same",
    "simulate",
    "total_rounds",
]


def __getattr__(name: str) -> Any:
    if name == "testing":
        return import_module("lepton.testing")
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    # Imported lazily, like the names themselves.
    from node.base.extras import explained_imports, require_complete, require_one_installation

    require_one_installation()
    if name in ("Simulation", "SimulationError", "simulate"):
        require_complete(f"`lepton.{name}`")
    with explained_imports():
        return getattr(import_module(_MODULES[name]), name)


def __dir__() -> list[str]:
    return [*__all__, "sum"]
