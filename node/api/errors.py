"""Errors of the Python client. All derive from `ExplainedError`, and their messages say what to do next.

OperatorError            a call to the daemon failed
├── DaemonUnreachable    the daemon is not running or not responding
├── DaemonRefused        the daemon refused the call
└── NotAccepted          the transaction was refused, or is not in a block yet
InvalidArgument          an argument is invalid
"""

from node.base.errors import ExplainedError
from node.operator import OperatorError, Outcome


class InvalidArgument(ExplainedError):
    """An argument is invalid."""


class NotAccepted(OperatorError):
    """A transaction was refused, or is not in a block yet; `outcome` has the details."""

    def __init__(self, outcome: Outcome) -> None:
        if outcome.final:
            message = (
                f"the ledger refused the transaction at height {outcome.height}: {outcome.reason} ({outcome.code})"
            )
        else:
            message = (
                f"transaction {outcome.transaction.hex()} is not in a block yet; "
                "it may still be included: check with `lepton chain tx`"
            )
        super().__init__(message)
        self.outcome = outcome
