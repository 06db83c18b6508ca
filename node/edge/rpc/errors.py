"""Errors of calls to the daemon.

OperatorError
├── DaemonUnreachable   the daemon is not running or not responding
└── DaemonRefused       the daemon refused the call
"""

from node.base.errors import ExplainedError


class OperatorError(ExplainedError):
    """A call to the daemon failed; the message says what to do."""


class DaemonUnreachable(OperatorError):
    """The daemon is not running or not responding."""


class DaemonRefused(OperatorError):
    """The daemon refused the call; the message is the daemon's."""
