"""The Python client for Lepton.

`Member` has one attribute for each command group, such as `Member("north").jobs`. It is built on `OperatorClient`, the
low-level connection to the daemon.
"""

from node.api.errors import InvalidArgument, NotAccepted
from node.api.member import Member
from node.api.session import Question
from node.operator import (
    LISTED_MAX,
    BlockOutcome,
    DaemonRefused,
    DaemonUnreachable,
    OperatorClient,
    OperatorError,
    OperatorRefusal,
    Outcome,
    whose,
)

__all__ = [
    "LISTED_MAX",
    "BlockOutcome",
    "DaemonRefused",
    "DaemonUnreachable",
    "InvalidArgument",
    "Member",
    "NotAccepted",
    "OperatorClient",
    "OperatorError",
    "OperatorRefusal",
    "Outcome",
    "Question",
    "whose",
]
