"""The base class of errors that are shown to users."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    # Most importers of this module do not need pydantic, which is slow to import.
    from pydantic import ValidationError

LISTED_ERRORS_MAX = 5
"""Maximum number of validation errors to list; the rest are only counted."""


class ExplainedError(Exception):
    """An error whose message tells the user what is wrong and what to do.

    Commands print only the message and exit with 1. All other exceptions, except `OSError`, are bugs and keep their
    traceback.
    """


EXPLAINED = (ExplainedError, OSError)
"""Exceptions that commands report in one sentence."""


def validation_errors(error: "ValidationError") -> list[str]:
    """One line per validation error, with its location. List indices start at 1."""
    lines = []
    for fault in error.errors(include_url=False, include_input=False):
        location = ".".join(str(step + 1) if isinstance(step, int) else str(step) for step in fault["loc"])
        is_unknown = fault["type"] == "extra_forbidden"
        message = "there is no such key here" if is_unknown else fault["msg"].removeprefix("Value error, ")
        lines.append(f"{location}: {message}" if location else message)
    return lines


def describe_errors(error: "ValidationError") -> str:
    """The first `LISTED_ERRORS_MAX` errors in one sentence, and the number of others."""
    lines = validation_errors(error)
    more = len(lines) - LISTED_ERRORS_MAX
    return "; ".join(lines[:LISTED_ERRORS_MAX]) + (f"; and {more} more" if more > 0 else "")
