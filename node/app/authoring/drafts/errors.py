"""The error of drafts from a table or a schema."""

from node.base.errors import ExplainedError


class JobDraftError(ExplainedError):
    """A job cannot be drafted from this input."""
