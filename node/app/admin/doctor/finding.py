"""The result type of `lepton doctor`."""

import enum
import hashlib
import re
from dataclasses import dataclass


class Severity(enum.IntEnum):
    """The severity of a finding. Only `PROBLEM` makes the command exit with code 1."""

    OK = 0
    NOTE = 1
    WARNING = 2
    PROBLEM = 3


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of one check. The field names are JSON keys."""

    area: str
    severity: Severity
    says: str
    advice: str = ""
    """What to do; empty if nothing is wrong."""

    @property
    def key(self) -> str:
        """Stays the same while only the measurements in the text change, such as the free space."""
        text = re.sub(r"(?<!\S)[\d,.]+(?!\S)", "", self.says)
        return hashlib.sha256(repr((self.area, self.severity.name, text)).encode()).hexdigest()[:16]
