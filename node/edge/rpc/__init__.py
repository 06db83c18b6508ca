"""The operator API, which controls a running daemon over a Unix socket in the member's folder."""

from node.base.extras import optional_imports
from node.edge.rpc.errors import DaemonRefused, DaemonUnreachable, OperatorError, OutcomeUnknown
from node.edge.rpc.types import AWAITS_SECOND, LISTED_MAX, PENDING, BlockOutcome, OperatorRefusal, Outcome, StudyOptions

with optional_imports("grpc"):
    from node.edge.rpc.client import OperatorClient
    from node.edge.rpc.server import OperatorBackend, OperatorServer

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
    "OutcomeUnknown",
    "StudyOptions",
]
