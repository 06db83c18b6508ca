"""Stops an unexpected error in one task from affecting other tasks."""

from contextlib import AbstractContextManager

import structlog

from node.base.errors import ExplainedError
from node.base.types import Digest
from node.engine.containment import Attempt, contain_errors

log = structlog.get_logger()


class NotPermitted(Exception):
    """The grant for a range has ended, or its program is no longer allowed."""


class CannotRun(Exception):
    """This member cannot run another member's program. The message is fit for the ledger."""


class ResultsMissing(ExplainedError):
    """The results of the task that a retry continues are not here."""


def isolate_errors(id_: Digest, *expected: type[Exception]) -> AbstractContextManager[Attempt]:
    """Log an error with its traceback and suppress it, unless it is `expected` or the disk has failed."""
    return contain_errors(
        lambda error: log.error("unexpected error in a task", task=id_.hex(), exc_info=error), *expected
    )


def internal_error(org: str) -> str:
    """The message that other members see. The error itself may quote data, so it appears only in the log."""
    return f"An unexpected error occurred at {org}. Its daemon's log has the traceback."
