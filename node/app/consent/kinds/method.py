"""What a kind of permit declares about each of its contract methods.

The functions get the decoded payload, whose type depends on the method.
"""

import enum
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple

from node.app.consent.entries.shown import Shown
from node.app.text.words import word
from node.base.messages import Message
from node.base.types import Digest, OrgId
from node.core.permits import Entry, Journal, Kind, Name, Permit, Stop
from node.ledger.state import Readable

Call = tuple[str, str, object]
"""A contract, its method and the payload."""
Row = tuple[str, str]
"""A label and a text."""


class Publishes(enum.Enum):
    """What a method's payload owes to this member's rows. All members can read it, even if it is rejected."""

    NOTHING = enum.auto()
    """Coordination, with reasons from a fixed list."""
    DECISION = enum.auto()
    """A person's own words, consent or withdrawal, with the counts, columns and levels that the command shows."""
    INPUT = enum.auto()
    """A commitment to an input, with its score. It is signed only while the permit allows inputs."""
    RESULT = enum.auto()
    """The digest of a sum or model. It is signed only until the permit is stopped."""
    GATED = enum.auto()
    """The outcome of work that has passed the gate: an envelope's digest, a task's report, a veto or a deferral."""


class Consent(NamedTuple):
    """What approvers read about a call that lets data be used or leave. It becomes a `Decision`."""

    kind: str
    """For the approval of a proposal, the name of its `Kind` in lower case."""
    title: str
    terms: tuple[Row, ...] = ()
    findings: tuple[str, ...] = ()
    """What each approver must accept."""


class Target(NamedTuple):
    """The permits of which a withdrawal is meant to end one."""

    kind: Kind
    plural: str
    has_versions: bool = False
    """Whether the id may be that of another version, so that it is no proof that the right permit was meant."""


def nothing(*_arguments: object) -> tuple[()]:
    """For a call that has no stops, limits or follow-ups."""
    return ()


def _always(_argument: object) -> bool:
    return True


@dataclass(frozen=True, slots=True)
class TakesBack:
    """Makes a method a withdrawal: it is in force at once, and is submitted until the ledger has answered it."""

    title: str
    """A format string over the call's fields."""
    stops: Callable[[Shown, Any], Iterable[Name]]
    """The permits that end, whatever the ledger will answer. The one that the call names comes first."""
    remains: str = ""
    """What the other members can still do until the ledger has the call."""
    limits: Callable[[Shown, Any, str], Iterable[Stop | Permit]] = nothing
    """Given the reason, the entries that restrict a permit without stopping it."""
    follow_ups: Callable[[Readable, OrgId, Any], Iterable[Call]] = nothing
    """Further calls that carry out the same decision if the ledger has moved on. Only valid ones are sent."""
    target: Target | None = None
    """If given, a call that ends none of these permits gets a warning."""
    applies: Callable[[Any], bool] = _always
    """Whether a call is a withdrawal at all."""
    is_budget: bool = False
    """Whether it sets a privacy budget, which may also be higher than before."""
    is_conditional: bool = False
    """Whether it says more than no, so that it must change nothing if the ledger reports a mistake."""
    is_proposers: bool = False
    """Whether it ends the work for everyone, which only the proposer can."""


@dataclass(frozen=True, slots=True)
class Method:
    """What it means for this member to call a contract method."""

    publishes: Publishes
    event: str = ""
    """Its event in the audit trail, if that is not `transaction-sent`."""
    consent: Callable[[Shown, Any], Consent | None] | None = None
    """Describes a call that needs the approvers' sign-off."""
    permits: Callable[[Shown, Digest, Any], Iterable[Entry]] | None = None
    """The entries for an accepted call that has all its approvers, given the state after it and its id."""
    may_permit: Callable[[Journal], bool] = _always
    """False saves the trial run of a call for which `permits` would have no entries."""
    takes_back: TakesBack | None = None
    is_proposal: bool = False
    """Whether the member remembers who called it, because that person may not approve it."""


def titled(kind: str, id_: bytes, name: str) -> str:
    """Such as `study 5be1c0de (Heart disease)`."""
    return Message(word(kind), f" {id_.hex()[:8]}", name and f" ({name})")
