"""Stops an unexpected error in one task from affecting other tasks."""

from contextlib import AbstractContextManager

import structlog

from node.base.types import Digest
from node.engine.containment import Attempt, contain_errors

log = structlog.get_logger()


class NotPermitted(Exception):
    """The grant for a range has ended, or its program is no longer allowed."""


def isolate_errors(id_: Digest) -> AbstractContextManager[Attempt]:
    """Log an error with its traceback and suppress it, unless the disk has failed."""
    return contain_errors(lambda error: log.error("unexpected error in a task", task=id_.hex(), exc_info=error))


def internal_error(org: str) -> str:
    """The message that other members see. The error itself may quote data, so it appears only in the log."""
    return f"An unexpected error occurred at {org}. Its daemon's log has the traceback."
