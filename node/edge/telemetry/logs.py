"""Configures the log: one JSON object per line, or text lines, which are coloured on a terminal."""

import logging
import sys
from contextlib import suppress

import structlog
from structlog.dev import plain_traceback


def configure_logs(*, json: bool, level: str = "info") -> None:
    """Log to standard error. `level` is debug, info, warning or error."""
    # With its default formatter, structlog 25 warns about every exception that is already text.
    console = structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty(), exception_formatter=plain_traceback)
    renderer = structlog.processors.JSONRenderer() if json else console
    structlog.configure(
        processors=[
            structlog.contextvars.merge_contextvars,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.format_exc_info,
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.getLevelNamesMapping()[level.upper()]),
        logger_factory=_Lines,
        cache_logger_on_first_use=True,
    )


class _Lines:
    """Writes lines to standard error, ignoring errors so that a full log disk does not stop the daemon."""

    def __init__(self, *_: object) -> None:
        pass

    def msg(self, message: str) -> None:
        with suppress(OSError):
            print(message, file=sys.stderr, flush=True)

    log = debug = info = warning = error = critical = exception = msg
