"""The payloads and records of the rules contract."""

import enum
from dataclasses import dataclass

from node.base.codec import encode
from node.base.crypto import digest
from node.base.types import Digest, Height, OrgId

ASK_SINCE = 6
"""The protocol version from which a rule can leave a request to a person."""
BUDGET_SINCE = 6
"""The protocol version from which conditions can read the privacy budget."""
REPLACING_SINCE = 6
"""The protocol version from which an upgrade replaces the scheduled versions."""


class Outcome(enum.IntEnum):
    """The decision of a line whose condition is true."""

    ALLOW = 1
    REFUSE = 2
    ERROR = 3
    """The request is invalid: its transaction is rejected, and no request is recorded."""
    ASK = 4
    """The request waits for one of the owner's people."""


@dataclass(frozen=True, slots=True)
class Line:
    """A condition, the decision if it is true, and a message to the requester."""

    when: str
    """The condition, in CEL with the variables in `VARIABLES`."""
    then: Outcome
    words: str


@dataclass(frozen=True, slots=True)
class Otherwise:
    """The decision if no condition is true."""

    then: Outcome
    words: str


@dataclass(frozen=True, slots=True)
class Date:
    """A time that conditions can use as `dates.<name>`, in milliseconds like `now_ms`."""

    name: str
    time_ms: int


@dataclass(frozen=True, slots=True)
class RuleSet:
    """The contents of an organisation's contract."""

    name: str
    data: tuple[str, ...]
    """Names of the organisation's data sets, without the owner, sorted. An upgrade to none ends the contract."""
    dates: tuple[Date, ...]
    """Sorted by name."""
    lines: tuple[Line, ...]
    otherwise: Otherwise

    @property
    def outcomes(self) -> frozenset[Outcome]:
        """Those of all lines and of the default."""
        return frozenset({self.otherwise.then, *(line.then for line in self.lines)})


def rules_digest(rules: RuleSet) -> Digest:
    """The digest of a contract's contents."""
    return Digest(digest("lepton/rules", encode(rules)))


@dataclass(frozen=True, slots=True)
class Deploy:
    """`deploy`: publish a new contract of the caller. It decides from the next block on."""

    rules: RuleSet


@dataclass(frozen=True, slots=True)
class Upgrade:
    """`upgrade`: publish the next version of the caller's contract. It decides from this height on."""

    rules: RuleSet
    from_height: Height
    """0 stands for the next block."""


@dataclass(frozen=True, slots=True)
class Version:
    """One deployed version; never changed."""

    owner: OrgId
    number: int
    """Counts up from 1."""
    rules: RuleSet
    digest: Digest
    from_height: Height
    """The first height at which it decides."""
    deployed_ms: int
    transaction: Digest


@dataclass(frozen=True, slots=True)
class Planned:
    """A version and the first height at which it decides."""

    number: int
    from_height: Height
    digest: Digest


@dataclass(frozen=True, slots=True)
class Schedule:
    """Which version of a contract applies at which height."""

    versions: int
    """The number of versions."""
    planned: tuple[Planned, ...]
    """The version in force and those to come, sorted by height."""

    def at(self, height: Height) -> Planned | None:
        """The version in force at this height; None before the first."""
        return next((version for version in reversed(self.planned) if version.from_height <= height), None)

    def since(self, height: Height) -> tuple[Planned, ...]:
        """The version in force at this height, and all later ones."""
        current = self.at(height)
        return tuple(version for version in self.planned if current is None or version.number >= current.number)


@dataclass(frozen=True, slots=True)
class Decision:
    """The decision of an owner's contract on a request."""

    outcome: Outcome
    contract: str
    """`owner/name` of the contract that decided."""
    version: int
    line: int
    """The line that decided, from 1; 0 for the default."""
    code: str
    """`allowed-by-rule`, `refused-by-rule`, `error-by-rule`, `asked-by-rule`, or `rule-undecided`: a condition failed
    to evaluate, which refuses the request."""
    words: str
    """The owner's message to the requester; may be empty."""

    @property
    def sentence(self) -> str:
        """The decision as a sentence for receipts."""
        where = f"line {self.line}" if self.line else "the default"
        message = f": {self.words}" if self.words else ""
        return f"By {where} of {self.contract}, version {self.version}{message}"
