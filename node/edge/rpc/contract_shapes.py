"""The JSON documents of an access contract's check."""

from typing import TypedDict


class ContractProblem(TypedDict):
    """An error in a contract file."""

    code: str
    words: str
    rule: int | None
    """The rule's number, from 1."""
    line: int | None
    column: int | None
    text: str
    """That line of the file; empty if the position is unknown."""


class ContractCase(TypedDict):
    """The result of one of the file's test cases."""

    case: str
    expect: str
    decision: str
    line: int
    code: str
    words: str
    holds: bool


class ContractDecision(TypedDict):
    """How a contract would decide a request today."""

    data: str
    earlier_versions: list[int]
    """Empty for the newest version. Earlier ones are listed only if their decisions differ from its."""
    member: str
    operation: str
    purpose: str | None
    """None stands for a purpose that no rule or agreement names."""
    agreement: str | None
    """The agreement in force that covers the request."""
    decision: str
    """`allow`, `refuse`, `error`, or `ask` if the request would wait for a person."""
    line: int
    """The rule that decides; 0 for the default."""


class ContractCheck(TypedDict):
    """The result of checking a contract file. An invalid one has no cases or decisions."""

    valid: bool
    lines: int
    cost: int
    troubles: list[ContractProblem]
    cases: list[ContractCase]
    decisions: list[ContractDecision]
    notes: list[str]
