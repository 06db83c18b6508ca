"""Stops an unexpected error in one transfer from affecting other transfers."""

from contextlib import AbstractContextManager

import structlog

from node.engine.containment import Attempt, contain_errors

log = structlog.get_logger()


def isolate_errors(transfer: str, *expected: type[Exception]) -> AbstractContextManager[Attempt]:
    """Log an error with its traceback and suppress it, unless it is `expected` or the disk has failed."""
    return contain_errors(lambda error: log.error("a transfer failed", transfer=transfer, exc_info=error), *expected)


def failure_reason(error: Exception) -> str:
    """Describe an isolated error for operators. The error's text may quote data, so it is left out."""
    return f"unexpected {type(error).__name__}; the daemon's log has the traceback"
