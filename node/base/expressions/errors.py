"""The error for an expression that cannot be used as a condition."""

import enum
from dataclasses import dataclass


class Reason(enum.Enum):
    """Error codes for receipts. The library's messages differ between versions, so they must stay off the ledger."""

    SYNTAX = "does-not-parse"
    """It is not valid CEL."""
    TYPES = "does-not-type-check"
    """It uses an unknown name, or an operation that these types do not have."""
    NOT_ALLOWED = "not-allowed"
    """It uses a part of CEL whose result may differ between members, or whose cost has no limit."""
    NOT_A_CONDITION = "not-true-or-false"
    """Its value is not true or false."""
    TOO_LONG = "too-long"
    TOO_COSTLY = "too-costly"


SENTENCES = {
    Reason.SYNTAX: "it does not parse",
    Reason.TYPES: "it names what is not there, or compares what cannot be compared",
    Reason.NOT_ALLOWED: "it uses a part of CEL that is not allowed here",
    Reason.NOT_A_CONDITION: "its value is not true or false",
    Reason.TOO_LONG: "it is too long",
    Reason.TOO_COSTLY: "it may take too long to decide",
}
"""Receipt messages. They are hashed into blocks, so they must never change."""


@dataclass(frozen=True, slots=True)
class Place:
    """A position in the text. Lines and columns are counted from 1, columns in characters."""

    line: int
    column: int


class ExpressionError(Exception):
    """The expression cannot be used as a condition.

    `words` is the error message for the expression's author. It may quote the library, so it must stay off the ledger.
    """

    def __init__(self, reason: Reason, words: str, place: Place | None = None) -> None:
        super().__init__(words)
        self.reason = reason
        self.words = words
        self.place = place

    @property
    def sentence(self) -> str:
        """The text for receipts."""
        return SENTENCES[self.reason]
