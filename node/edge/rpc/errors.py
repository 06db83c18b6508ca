"""Errors of calls to the daemon.

OperatorError           also raised as such, if the daemon runs another release
├── DaemonUnreachable   the daemon is not running or not responding
│   └── OutcomeUnknown  it may have received a call that submits a transaction
└── DaemonRefused       the daemon refused the call
"""

from typing import Final

from node.base.errors import ExplainedError
from node.base.findings.acceptance import FindingError, unaccepted

OUTCOME_UNKNOWN: Final = "outcome-unknown"
"""The code of `OutcomeUnknown`."""


class OperatorError(ExplainedError):
    """A call to the daemon failed; the message says what to do."""


class DaemonUnreachable(OperatorError):
    """The daemon is not running or not responding."""


class OutcomeUnknown(DaemonUnreachable):
    """The reply to a call was lost, so it may have taken effect, or still may. Check that before you repeat it.

    `transaction` is the id to give to `Ledger.transaction`, or empty if it is unknown.
    """

    def __init__(self, message: str, transaction: str = "") -> None:
        super().__init__(message)
        self.transaction = transaction


class DaemonRefused(OperatorError):
    """The daemon refused the call; the message is the daemon's."""


class StoppedByFinding(DaemonRefused, FindingError):
    """A caller needn't know whether the daemon or the client has made the finding."""


def refusal_error(message: str) -> DaemonRefused:
    """The exception for the daemon's refusal. If a finding has caused it, it is also a `FindingError`."""
    if unaccepted([message], ()):
        return StoppedByFinding(message)
    return DaemonRefused(message)
