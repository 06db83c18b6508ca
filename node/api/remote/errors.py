"""The errors that only a remote client has, and the exception for each error in a reply.

A server that cannot be reached raises `DaemonUnreachable`, as a stopped daemon does.
"""

from node.api.errors import EXCEPTION_MODULES, InvalidArgument, NotAccepted, QueryBlocked, QueryFailed, exception_class
from node.api.http import shapes
from node.base.errors import ExplainedError
from node.edge.rpc import OperatorError, Outcome
from node.edge.rpc.errors import OUTCOME_UNKNOWN, OutcomeUnknown, refusal_error


class RemoteError(OperatorError):
    """The server failed or refused a request, or its reply is not that of Lepton's API."""


class Unauthorized(RemoteError):
    """The token is missing, wrong, expired or revoked."""


class Forbidden(RemoteError):
    """The user's roles or assignments do not permit the call."""


class NeedsServer(InvalidArgument):
    """The HTTP API does not have this method or argument."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what} is not available remotely; it must be used on the member's server")


def outcome_of(reply: shapes.Outcome) -> Outcome:
    """The transaction in a reply. Raises `ValueError`."""
    verdict = (reply["final"], reply["height"], reply["accepted"], reply["code"], reply["reason"])
    return Outcome(bytes.fromhex(reply["id"]), *verdict, tuple(reply["notes"]))


def exception_of(error: shapes.Error) -> ExplainedError:
    """The exception that the server's own client raised. Raises `ValueError`."""
    kind, message = error["type"], error["message"]
    if kind == "NotAccepted" and "outcome" in error:
        return NotAccepted(outcome_of(error["outcome"]))
    if error.get("code") == OUTCOME_UNKNOWN:
        return OutcomeUnknown(message, str(error.get("fields", {}).get("transaction", "")))
    if kind == "QueryBlocked":
        blocked = QueryBlocked(error.get("query", ""), error.get("rule", ""), "")
        blocked.args = (message,)
        return blocked
    if kind in ("InvalidContract", "FailedCases"):
        # Their details are objects that a reply lacks.
        return InvalidArgument(message)
    if kind == "QueryFailed":
        return QueryFailed(error.get("query", ""), message)
    if kind == "DaemonRefused":
        return refusal_error(message)
    if kind in EXCEPTION_MODULES:
        return exception_class(kind)(message)
    return RemoteError(message)
