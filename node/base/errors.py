"""The base class of errors that are shown to users."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    # Most importers of this module do not need pydantic, which is slow to import.
    from pydantic import ValidationError

FAULTS_TOLD = 5
"""How many errors in a document are listed; the rest is counted."""


class ExplainedError(Exception):
    """An error whose message tells the user what is wrong and what to do.

    Commands print only the message and exit with 1. All other exceptions, except `OSError`, are bugs and keep their
    traceback.
    """


EXPLAINED = (ExplainedError, OSError)
"""Exceptions that commands report in one sentence."""


def fault_lines(error: "ValidationError") -> list[str]:
    """The errors in a document, each with its place. Items of lists are counted from 1."""
    lines = []
    for fault in error.errors(include_url=False, include_input=False):
        place = ".".join(str(step + 1) if isinstance(step, int) else str(step) for step in fault["loc"])
        is_unknown = fault["type"] == "extra_forbidden"
        words = "there is no such key here" if is_unknown else fault["msg"].removeprefix("Value error, ")
        lines.append(f"{place}: {words}" if place else words)
    return lines


def describe_errors(error: "ValidationError") -> str:
    """The first `FAULTS_TOLD` errors in one sentence, and the number of others."""
    lines = fault_lines(error)
    more = len(lines) - FAULTS_TOLD
    return "; ".join(lines[:FAULTS_TOLD]) + (f"; and {more} more" if more > 0 else "")
