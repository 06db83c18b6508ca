"""How a finding is declared."""

from dataclasses import dataclass
from enum import Enum, auto


class Outcome(Enum):
    """What Lepton does about a finding."""

    REPAIRS = auto()
    """It does the right thing, and says so in one line."""
    REFUSES = auto()
    """It stops before it acts, until the user removes the cause or chooses how to go on."""
    STOPS = auto()
    """It stops before it acts, unless the user accepts the finding."""
    INFORMS = auto()
    """It warns once, because the risk is inherent in the work, or because the act must not wait."""
    DETAIL = auto()
    """It says so only with `--verbose`, and in a review's details."""


@dataclass(frozen=True, slots=True)
class Declaration:
    """One kind of finding."""

    code: str
    outcome: Outcome
    summary: str
    """For the reference: what was found, and the repair or the remedy."""
    subject: str = ""
    """The field of the message, such as `column`, whose value follows the code in `--accept CODE:COLUMN`."""
