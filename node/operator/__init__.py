"""The operator API, which controls a running daemon over a Unix socket in the member's folder."""

from node.base.extras import optional_imports
from node.operator.errors import DaemonRefused, DaemonUnreachable, OperatorError
from node.operator.types import AWAITS_SECOND, LISTED_MAX, PENDING, BlockOutcome, OperatorRefusal, Outcome, StudyOptions

with optional_imports("grpc"):
    from node.operator.client import OperatorClient
    from node.operator.server import OperatorBackend, OperatorServer

__all__ = [
    "AWAITS_SECOND",
    "LISTED_MAX",
    "PENDING",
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
