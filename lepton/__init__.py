"""Lepton for training scripts, notebooks and programs. Names are imported on first use, so `import lepton` is fast."""

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from node import __version__ as __version__

if TYPE_CHECKING:
    from lepton import results as results
    from lepton import shapes as shapes
    from lepton import testing as testing
    from node.analytics.errors import AnalyticsError as AnalyticsError
    from node.api import LISTED_MAX as LISTED_MAX
    from node.api import BlockOutcome as BlockOutcome
    from node.api import Member as Member
    from node.api import NotAccepted as NotAccepted
    from node.api import OperatorClient as OperatorClient
    from node.api import OperatorRefusal as OperatorRefusal
    from node.api import Outcome as Outcome
    from node.api import QueryBlocked as QueryBlocked
    from node.api import QueryFailed as QueryFailed
    from node.api import Question as Question
    from node.api import Review as Review
    from node.api import whose as whose
    from node.api.blocking import connect as connect
    from node.api.blocking import local_stats as local_stats
    from node.api.contracts import FailedCases as FailedCases
    from node.api.contracts import InvalidContract as InvalidContract
    from node.api.errors import InvalidArgument as InvalidArgument
    from node.api.errors import QueryPending as QueryPending
    from node.api.model_cards import verify_card as verify_card
    from node.api.practice import Practice as Practice
    from node.api.remote import RemoteMember as RemoteMember
    from node.api.remote.errors import Forbidden as Forbidden
    from node.api.remote.errors import NeedsServer as NeedsServer
    from node.api.remote.errors import RemoteError as RemoteError
    from node.api.remote.errors import Unauthorized as Unauthorized
    from node.api.simulation.client import simulate as simulate
    from node.api.simulation.rehearsal import rehearse as rehearse
    from node.api.simulation.request import SimulationError as SimulationError
    from node.api.simulation.result import Simulation as Simulation
    from node.api.statistics.result_pages import verify_result as verify_result
    from node.api.stats_result import StatsResult as StatsResult
    from node.api.tables import DoesNotFit as DoesNotFit
    from node.app.authoring.files.job_proposal import JobFileError as JobFileError
    from node.app.authoring.files.rules.errors import RulesFileError as RulesFileError
    from node.app.authoring.files.studyfile import StudyFileError as StudyFileError
    from node.app.documents.modelcard import ModelCardError as ModelCardError
    from node.app.tasks.allowlist import ProgramRefused as ProgramRefused
    from node.base.errors import ExplainedError as ExplainedError
    from node.base.findings.acceptance import FindingError as FindingError
    from node.base.ml.ports import LearnerError as LearnerError
    from node.edge.databases import DatabaseError as DatabaseError
    from node.edge.rpc import DaemonRefused as DaemonRefused
    from node.edge.rpc import DaemonUnreachable as DaemonUnreachable
    from node.edge.rpc import OperatorError as OperatorError
    from node.edge.rpc import OutcomeUnknown as OutcomeUnknown
    from node.learning.script.batching import batches as batches
    from node.learning.script.environment import ScriptError as ScriptError
    from node.learning.script.environment import data_path as data_path
    from node.learning.script.environment import is_evaluation as is_evaluation
    from node.learning.script.environment import total_rounds as total_rounds
    from node.learning.script.lightning import LightningCallback as LightningCallback
    from node.learning.script.loop import Round as Round
    from node.learning.script.loop import rounds as rounds
    from node.learning.script.private_loop import private as private
    from node.learning.script.sums import load_sums as load_sums
    from node.learning.script.sums import same as same
    from node.learning.script.sums import sum as sum
    from node.learning.script.trainer import TrainerCallback as TrainerCallback
    from node.ledger.errors import Unprovable as Unprovable

_MODULES: Final[dict[str, str]] = {
    "AnalyticsError": "node.analytics.errors",
    "BlockOutcome": "node.api",
    "DaemonRefused": "node.edge.rpc",
    "DaemonUnreachable": "node.edge.rpc",
    "DatabaseError": "node.edge.databases",
    "DoesNotFit": "node.api.tables",
    "ExplainedError": "node.base.errors",
    "FailedCases": "node.api.contracts",
    "FindingError": "node.base.findings.acceptance",
    "Forbidden": "node.api.remote.errors",
    "InvalidArgument": "node.api.errors",
    "InvalidContract": "node.api.contracts",
    "JobFileError": "node.app.authoring.files.job_proposal",
    "LISTED_MAX": "node.api",
    "LearnerError": "node.base.ml.ports",
    "LightningCallback": "node.learning.script.lightning",
    "Member": "node.api",
    "ModelCardError": "node.app.documents.modelcard",
    "NeedsServer": "node.api.remote.errors",
    "NotAccepted": "node.api",
    "OperatorClient": "node.api",
    "OperatorError": "node.edge.rpc",
    "OperatorRefusal": "node.api",
    "Outcome": "node.api",
    "OutcomeUnknown": "node.edge.rpc",
    "Practice": "node.api.practice",
    "ProgramRefused": "node.app.tasks.allowlist",
    "QueryBlocked": "node.api",
    "QueryFailed": "node.api",
    "QueryPending": "node.api.errors",
    "Question": "node.api",
    "RemoteError": "node.api.remote.errors",
    "RemoteMember": "node.api.remote",
    "Review": "node.api",
    "Round": "node.learning.script.loop",
    "RulesFileError": "node.app.authoring.files.rules.errors",
    "ScriptError": "node.learning.script.environment",
    "Simulation": "node.api.simulation.result",
    "SimulationError": "node.api.simulation.request",
    "StatsResult": "node.api.stats_result",
    "StudyFileError": "node.app.authoring.files.studyfile",
    "TrainerCallback": "node.learning.script.trainer",
    "Unauthorized": "node.api.remote.errors",
    "Unprovable": "node.ledger.errors",
    "batches": "node.learning.script.batching",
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
    "verify_card": "node.api.model_cards",
    "verify_result": "node.api.statistics.result_pages",
    "whose": "node.api",
}
"""The module that defines each public name."""

# Each callback imports its framework, and `sum` would replace Python's.
__all__ = ["__version__", *sorted(_MODULES.keys() - {"LightningCallback", "TrainerCallback", "sum"})]


def __getattr__(name: str) -> Any:
    if name in ("results", "shapes", "testing"):
        return import_module(f"lepton.{name}")
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    # Imported lazily, like the names themselves.
    from node.base.extras import explained_imports, require_complete, require_one_installation

    require_one_installation()
    if name in ("Practice", "Simulation", "SimulationError", "simulate"):
        require_complete(f"`lepton.{name}`")
    with explained_imports():
        return getattr(import_module(_MODULES[name]), name)


def __dir__() -> list[str]:
    return [*__all__, "sum"]
