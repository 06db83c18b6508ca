"""Errors of the Python client. All derive from `ExplainedError`, and their messages say what to do next.

OperatorError            a call to the daemon failed
├── DaemonUnreachable    the daemon is not running or not responding
│   └── OutcomeUnknown   a reply was lost, so the call may have taken effect
├── DaemonRefused        the daemon refused the call
└── NotAccepted          the transaction was refused, or is not in a block yet
InvalidArgument          an argument is invalid
FindingError             a finding has stopped the call before it acted; see docs/findings.md
DatabaseError            a database source cannot be reached, or its SQL query failed
QueryPending             a statistical query has not finished yet
QueryFailed              a statistical query ended without a result
└── QueryBlocked         a disclosure rule stopped it

`node.api` also exports the errors of other packages that the client raises, such as `LearnerError`.
"""

from importlib import import_module
from typing import Final

from node.base.errors import ExplainedError
from node.base.messages import Message
from node.edge.rpc import OperatorError, Outcome

EXCEPTION_MODULES: Final = {
    "AnalyticsError": "node.analytics.errors",
    "DaemonRefused": "node.edge.rpc",
    "DaemonUnreachable": "node.edge.rpc",
    "FindingError": "node.base.findings.acceptance",
    "Forbidden": "node.api.remote.errors",
    "InvalidArgument": "node.api.errors",
    "JobFileError": "node.app.authoring.files.jobfile",
    "LearnerError": "node.base.ml.ports",
    "ModelCardError": "node.app.documents.modelcard",
    "NeedsServer": "node.api.remote.errors",
    "OperatorError": "node.edge.rpc",
    "OutcomeUnknown": "node.edge.rpc",
    "ProgramRefused": "node.app.tasks.allowlist",
    "RemoteError": "node.api.remote.errors",
    "RulesFileError": "node.app.authoring.files.rules.errors",
    "StudyFileError": "node.app.authoring.files.studyfile",
    "Unauthorized": "node.api.remote.errors",
    "Unprovable": "node.ledger.errors",
}
"""Where the exceptions that take only a text are defined. Some are slow to import.

`node.api` exports each of them, and a remote client raises the one that the server's reply names.
"""


def exception_class(name: str) -> type[ExplainedError]:
    """Import one of the exceptions in `EXCEPTION_MODULES`."""
    exception: type[ExplainedError] = getattr(import_module(EXCEPTION_MODULES[name]), name)
    return exception


class InvalidArgument(ExplainedError):
    """An argument is invalid."""


class NotAccepted(OperatorError):
    """A transaction was refused, or is not in a block yet; `outcome` has the details."""

    def __init__(self, outcome: Outcome) -> None:
        if outcome.final:
            message = Message.error(
                "transaction-refused",
                "the ledger refused the transaction at height {height}: {reason} ({code})",
                height=outcome.height,
                reason=outcome.reason,
                code=outcome.code,
            )
        else:
            message = Message.of(
                "transaction {id} is not in a block yet; it may still be included: check with `{lepton chain tx}`",
                id=outcome.transaction.hex(),
            )
        super().__init__(message)
        self.outcome = outcome


class QueryPending(ExplainedError):
    """A query continues beyond the time given to `Stats.within`; `query` is its id."""

    def __init__(self, query: str) -> None:
        super().__init__(
            Message.error(
                "query-pending",
                "query {query} has not finished; to get its result, run: {lepton stats show} {query}",
                query=query[:8],
            )
        )
        self.query = query


class QueryFailed(ExplainedError):
    """A statistical query ended without a result; `query` is its id."""

    def __init__(self, query: str, message: str) -> None:
        super().__init__(message)
        self.query = query


class QueryBlocked(QueryFailed):
    """A disclosure rule stopped a query; `rule` is its name. See docs/disclosure.md#the-rules."""

    def __init__(self, query: str, rule: str, advice: str) -> None:
        super().__init__(
            query,
            Message.error(
                "query-blocked",
                "query {query} was blocked by the rule {rule}: {advice}"
                if query
                else "the query was blocked by the rule {rule}: {advice}",
                query=query[:8],
                rule=rule,
                advice=advice,
            ),
        )
        self.rule = rule
