"""The payloads and records of the tasks contract."""

import enum
from dataclasses import dataclass

from node.base.types import Digest, OrgId, data_owner
from node.ledger.contracts.resources import Amount

NAME_CHARACTERS_MAX = 100
ITEMS_MAX = 1_000_000
DATA_MAX = 64
ACTIVE_MAX = 16
"""Maximum number of active tasks per organisation."""
WILLING_MAX = 16
"""Maximum number of tasks in one `take`."""
HELD_MAX = 64
"""Maximum number of ranges that one member may hold at a time."""
REPORTS_MAX = 64
"""Maximum number of reports or verdicts in one transaction."""
AGAIN_MAX = 256
"""Maximum number of accepted ranges that one verdict may schedule to run again."""
ATTEMPTS_SINCE = 6
"""The protocol version from which failed items can run again."""
ATTEMPTS_MAX = 9
SPANS_MAX = 8
"""Maximum number of ranges in which the failed items of one range run again."""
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
    """A data set that a task runs on, on its owner's machine."""

    data: str
    """`owner/name`."""
    basis: Digest | None
    """The grant that permits it; None for the caller's own."""


@dataclass(frozen=True, slots=True)
class Propose:
    """`propose`: create a task that runs a program once per item. The task's id is the transaction's id."""

    name: str
    program: Digest
    """The SHA-256 of its source."""
    inputs: Digest
    """The digest of the document with the program, items and settings, which runners fetch from the caller."""
    items: int
    sources: tuple[Source, ...]
    """If not empty, item i runs only on the member that owns source i."""
    purpose: str
    """The purpose of the data use, which must match the grants."""
    needs: Amount
    """The resources that one item needs."""
    start_within_ms: int
    run_at_most_ms: int
    """Counted from when the first item is taken."""


@dataclass(frozen=True, slots=True)
class Report:
    """The result of a range that the caller has run."""

    task: Digest
    start: int
    result: Digest
    """The digest of the results document, which the task's owner fetches from the caller."""


@dataclass(frozen=True, slots=True)
class Take:
    """`take`: report finished ranges and request a new one. The contract chooses among the tasks in `willing`."""

    reports: tuple[Report, ...]
    willing: tuple[Digest, ...]
    """Empty to report only."""
    items_max: int
    """The number of items that the caller can run in about a minute."""
    lease: Digest | None = None
    """The lease that the work runs in and is paid by."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The owner's verdict on a reported range."""

    start: int
    runner: OrgId
    item_ms: int
    """How long one item took on the owner's machine. This is its price per core."""
    fault: str
    """What is wrong with the result; empty to accept it."""
    again: tuple[tuple[int, int], ...] = ()
    """With a `fault`: the runner's earlier accepted ranges that others must run again, as (start, count)."""


@dataclass(frozen=True, slots=True)
class Verify:
    """`judge`: accept or refuse reported ranges."""

    task: Digest
    verdicts: tuple[Verdict, ...]


@dataclass(frozen=True, slots=True)
class Span:
    """Consecutive items of a range."""

    offset: int
    count: int


@dataclass(frozen=True, slots=True)
class Retry:
    """`retry`: accept a range, except for some items, which get another attempt. The owner needn't report its own."""

    task: Digest
    start: int
    runner: OrgId
    item_ms: int
    """As in `Verdict`."""
    spans: tuple[Span, ...]
    """In ascending order."""
    avoided: tuple[OrgId, ...]
    """The members that get these items only if no other member takes any."""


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

    @property
    def members(self) -> frozenset[OrgId]:
        """Those among which a task on data runs: its owner, and the owners of its data sets."""
        owners = (data_owner(source.data) for source in self.terms.sources)
        return frozenset((self.owner, *filter(None, owners)))


@dataclass(frozen=True, slots=True)
class Progress:
    """A task's progress."""

    state: TaskState = TaskState.ACTIVE
    why: str = ""
    given: int = 0
    """The number of items assigned so far. Unless the task runs on data sets, they are assigned in order."""
    accepted: int = 0
    """`given`, less the items of open ranges. After a refusal, an item can be in two of those."""
    runners: int = 0
    """The number of members that have taken items and were not excluded."""
    started_ms: int = 0
    """When the first item was taken; 0 before."""
    served_ms: int = 0
    """When an item was last taken."""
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
    """When the range may also be assigned to another runner, if no unassigned items are left."""
    reserved: int
    """The core-milliseconds reserved for it from the owner's account."""


@dataclass(frozen=True, slots=True)
class Attempt:
    """A range of items that have failed before."""

    avoided: tuple[OrgId, ...]
    opened_ms: int


@dataclass(frozen=True, slots=True)
class Runner:
    """One member's record for a task."""

    taken: int = 0
    """The number of items assigned to it."""
    accepted: int = 0
    refused: str = ""
    """Why the owner refused its result. If set, it gets no more items."""
    declined: str = ""
    """Why it doesn't take part."""


@dataclass(frozen=True, slots=True)
class TaskEvent:
    """The body of every event: proposed, taken, reported, accepted, retried, refused, declined, done, stopped."""

    task: Digest
    owner: OrgId
    runner: OrgId | None
    start: int
    count: int
    words: str
