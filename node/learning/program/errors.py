"""The errors of programs."""

from node.base.ml.ports import LearnerError


class ProgramError(LearnerError):
    """A program lacks a required function, raised an exception or returned an invalid value."""


class NoPredictionsError(LearnerError):
    """A program cannot predict by design, so its author has nothing to fix."""
