"""Stops an unexpected error in one task from affecting other tasks."""

import os
from contextlib import AbstractContextManager

import structlog

from node.base.errors import ExplainedError
from node.base.types import Digest
from node.engine.containment import Attempt, causes, contain_errors

log = structlog.get_logger()


class NotPermitted(Exception):
    """The grant for a range has ended, or its program is no longer allowed."""


class CannotRun(Exception):
    """This member cannot run another member's program. The message is fit for the ledger."""


class NotNamed(CannotRun):
    """The task's owner sends its inputs only to other members. That never changes."""


class ResultsMissing(ExplainedError):
    """The results of the task that a retry continues are not here."""


class Redacted(Exception):
    """Stands for an unexpected error in the daemon's log. It omits the error's text, which may quote rows."""


def isolate_errors(id_: Digest, *expected: type[Exception]) -> AbstractContextManager[Attempt]:
    """Log an error with its traceback and suppress it, unless it is `expected` or the disk has failed."""
    return contain_errors(
        lambda error: log.error("unexpected error in a task", task=id_.hex(), exc_info=_redacted(error)), *expected
    )


def internal_error(org: str) -> str:
    """The message that other members see. The error itself may quote data."""
    return f"An unexpected error occurred at {org}. Its daemon's log has the traceback."


def _redacted(error: Exception) -> Redacted:
    cause = next(causes(error))
    text = type(cause).__name__
    if isinstance(cause, OSError) and cause.errno:
        text += f": {os.strerror(cause.errno)}"
    return Redacted(text).with_traceback(cause.__traceback__)
