"""The operator API, which controls a running daemon over a Unix socket in the member's folder."""

from node.operator.client import OperatorClient
from node.operator.errors import DaemonRefused, DaemonUnreachable, OperatorError
from node.operator.server import OperatorBackend, OperatorServer
from node.operator.types import AWAITS_SECOND, LISTED_MAX, BlockOutcome, OperatorRefusal, Outcome, StudyOptions

__all__ = [
    "AWAITS_SECOND",
    "LISTED_MAX",
    "BlockOutcome",
    "DaemonRefused",
    "DaemonUnreachable",
    "OperatorBackend",
    "OperatorClient",
    "OperatorError",
    "OperatorRefusal",
    "OperatorServer",
    "Outcome",
    "StudyOptions",
]
