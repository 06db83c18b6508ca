"""The results of the doctor."""

import enum
from dataclasses import dataclass


class Severity(enum.IntEnum):
    """How bad it is. Only a problem makes the exit code 1."""

    OK = 0
    NOTE = 1
    WARNING = 2
    PROBLEM = 3


@dataclass(frozen=True, slots=True)
class Finding:
    """One result, with advice."""

    area: str
    severity: Severity
    says: str
    advice: str = ""
    """What to do; empty if nothing is wrong."""
