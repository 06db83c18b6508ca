"""The payloads and records of the tasks contract."""

import enum
from dataclasses import dataclass

from node.base.types import Digest, OrgId
from node.ledger.contracts.resources import Amount

NAME_CHARACTERS_MAX = 100
ITEMS_MAX = 1_000_000
DATA_MAX = 64
ACTIVE_MAX = 16
"""Tasks that one organisation may have at the same time."""
WILLING_MAX = 16
"""Tasks that a member names when it takes work."""
HELD_MAX = 64
"""Ranges that one member may work on at the same time."""
REPORTS_MAX = 64
"""Reports, or judgements, in one transaction."""
AGAIN_MAX = 256
"""Accepted ranges that one judgement has run again."""
TIME_MS_MAX = 366 * 24 * 3_600_000
PRICE_MS_MAX = TIME_MS_MAX
REASON_CHARACTERS_MAX = 1_000


class TaskState(enum.IntEnum):
    """The state of a task. It ends when all items are accepted, or when its owner stops it."""

    ACTIVE = 1
    DONE = 2
    STOPPED = 3


@dataclass(frozen=True, slots=True)
class Source:
    """A data set that a task works on, at its owner."""

    data: str
    """`owner/name`."""
    basis: Digest | None
    """The grant that permits it; None for the caller's own."""


@dataclass(frozen=True, slots=True)
class Propose:
    """`propose`: the caller wants a program run for each item. The task's id is the transaction's."""

    name: str
    program: Digest
    """The SHA-256 of its source."""
    inputs: Digest
    """Of the document with program, items and settings, which members fetch from the caller."""
    items: int
    sources: tuple[Source, ...]
    """If there are any, item i runs only at the owner of the i-th."""
    purpose: str
    """Of using the data; that of the grants."""
    needs: Amount
    """What one item takes."""
    start_within_ms: int
    run_at_most_ms: int
    """From the first item taken."""


@dataclass(frozen=True, slots=True)
class Report:
    """The caller has run a range."""

    task: Digest
    start: int
    result: Digest
    """Of the document with the results, which the task's owner fetches from the caller."""


@dataclass(frozen=True, slots=True)
class Take:
    """`take`: report what is done, and ask for more items. The contract chooses one of the tasks named."""

    reports: tuple[Report, ...]
    willing: tuple[Digest, ...]
    """Empty to report only."""
    items_max: int
    """What the caller does in about a minute."""
    lease: Digest | None = None
    """The lease in which the work runs; it is paid for by that."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """What the task's owner found of a reported range."""

    start: int
    runner: OrgId
    item_ms: int
    """How long one item took at the owner: its price, for each core that it needs."""
    fault: str
    """What is wrong with the result; empty to accept it."""
    again: tuple[tuple[int, int], ...] = ()
    """With a fault: accepted ranges of the same runner that others are to run again, each as first item and count."""


@dataclass(frozen=True, slots=True)
class Judge:
    """`judge`: accept or refuse reported ranges."""

    task: Digest
    judgements: tuple[Verdict, ...]


@dataclass(frozen=True, slots=True)
class Decline:
    """`decline`: the caller could run the task, but does not; it may still take items later."""

    task: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Stop:
    """`stop`: the owner ends the task; results that were accepted stay."""

    task: Digest
    why: str


@dataclass(frozen=True, slots=True)
class Task:
    """A task as it was proposed."""

    owner: OrgId
    terms: Propose
    proposed_ms: int


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a task is."""

    state: TaskState = TaskState.ACTIVE
    why: str = ""
    given: int = 0
    """Items that somebody has taken, from the first on; of a task on data, their number."""
    accepted: int = 0
    runners: int = 0
    """Members that have taken items and were not refused."""
    started_ms: int = 0
    """When the first item was taken; 0 before."""
    served_ms: int = 0
    """When an item was taken last."""
    item_ms: int = 0
    """The last price of an item."""
    ended_ms: int = 0


@dataclass(frozen=True, slots=True)
class Run:
    """A member that works on a range."""

    org: OrgId
    leased: bool
    """Whether it works in a lease of the task's owner, which pays for it."""
    result: Digest | None = None


@dataclass(frozen=True, slots=True)
class ItemRange:
    """Items that were taken and are not accepted."""

    count: int
    runs: tuple[Run, ...]
    again_ms: int
    """From when it is given to somebody else, too, if no other items are left."""
    reserved: int
    """What the task's owner has paid for it so far."""


@dataclass(frozen=True, slots=True)
class Runner:
    """What one member did for a task."""

    taken: int = 0
    """Items that it was given."""
    accepted: int = 0
    refused: str = ""
    """What was wrong with its result; it gets no further items."""
    declined: str = ""
    """Why it doesn't take part."""


@dataclass(frozen=True, slots=True)
class TaskEvent:
    """The body of every event: proposed, taken, reported, accepted, refused, declined, done, stopped."""

    task: Digest
    owner: OrgId
    runner: OrgId | None
    start: int
    count: int
    words: str
