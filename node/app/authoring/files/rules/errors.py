"""The error for a contract file that cannot be used."""

from node.base.errors import ExplainedError


class RulesFileError(ExplainedError):
    """The contract file is invalid."""
