"""The error of this package."""

from node.base.errors import ExplainedError


class DatabaseError(ExplainedError):
    """A database cannot be reached, a query failed, or its result cannot be stored.

    The message has no part of the URL, no password and no line of the query. The driver's exception has, so it is
    never chained.
    """
