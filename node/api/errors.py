"""Errors of the Python client. All derive from `ExplainedError`, and their messages say what to do next.

OperatorError            a call to the daemon failed
├── DaemonUnreachable    the daemon is not running or not responding
├── DaemonRefused        the daemon refused the call
└── NotAccepted          the transaction was refused, or is not in a block yet
InvalidArgument          an argument is invalid
DatabaseError            a database source cannot be reached, or its SQL query failed
QueryPending             a statistical query has not finished yet
QueryFailed              a statistical query ended without a result
└── QueryBlocked         a disclosure rule stopped it
"""

from node.base.errors import ExplainedError
from node.base.messages import Message
from node.edge.rpc import OperatorError, Outcome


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
            message = (
                f"transaction {outcome.transaction.hex()} is not in a block yet; "
                "it may still be included: check with `lepton chain tx`"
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
