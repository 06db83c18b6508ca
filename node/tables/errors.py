"""Table errors. Schema violations are returned as results, not raised."""

from node.base.errors import ExplainedError


class TableError(ExplainedError):
    """The file cannot be read as a table, or converted as requested."""
