"""Stops an unexpected error in one transfer from affecting other transfers."""

from contextlib import AbstractContextManager
from functools import partial

import structlog

from node.engine.containment import Attempt, contain_errors

log = structlog.get_logger()


def log_failure(transfer: str, error: Exception) -> str:
    """Log the traceback, and return a reason for operators. The error's text may quote data, so it is left out."""
    log.error("a transfer failed", transfer=transfer, exc_info=error)
    return f"unexpected {type(error).__name__}; the daemon's log has the traceback"


def isolate_errors(transfer: str) -> AbstractContextManager[Attempt]:
    """Log an error with its traceback and suppress it, unless the disk has failed."""
    return contain_errors(partial(log_failure, transfer))
