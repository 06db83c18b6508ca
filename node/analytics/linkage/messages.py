"""The requests to a linkage's worker, and its replies. Each is a frame's header; the docstrings list its parts."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final, Literal

from pydantic import BaseModel, ConfigDict, WrapValidator

from node.base.message_layouts import keep_structure
from node.ledger.contracts.linkages import IdKind, Purpose

IDS_MAX: Final = 10_000_000
"""The most ids in one list."""
QUOTA_MAX: Final = 10**12
"""The highest `--ids-max`. It exceeds `IDS_MAX`, because each attempt costs a whole list."""
BATCH_IDS: Final = 4096
ITEM_BYTES: Final = 32
"""The length of a point, a tag and a proof."""
MESSAGE_BYTES_MAX: Final = 2 * BATCH_IDS * ITEM_BYTES
"""The longest message between members has a batch of points and a batch of tags."""
KEY_BYTES: Final = 16
"""The length of a person's common key."""
KEY_COLUMN: Final = "linkage_key"
"""Has the common keys in a matched data set."""


@dataclass(frozen=True, slots=True)
class Step:
    """A member's reaction to one message of its peer."""

    message: bytes | None
    """What to send, even if it is empty. None in the proposer's last step."""
    progress: float
    """From 0 to 1."""
    is_done: bool


@dataclass(frozen=True, slots=True, repr=False)
class Result:
    """What a member has learned about its table."""

    shared: int | None
    """The number of persons that both members have. The answerer learns it only in `match`."""
    rows: Sequence[int]
    """The positions of all their rows, from 0 and in the order of `open_rows`. Empty unless this member learns them."""
    keys: Sequence[bytes]
    """In `match`, the common key of each of `rows`."""


class _Header(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class IdTable(_Header):
    """A member's table, and how to read its ids."""

    path: str
    sha256: str
    columns: tuple[str, ...]
    kinds: tuple[IdKind, ...]
    read_as: tuple[str, ...] = ()
    kept_columns: tuple[str, ...] = ()
    """Those that a matched data set has besides its key."""
    checks_header: bool = False
    """Whether the linkage would be the first to publish names of its columns."""
    excluded: dict[str, tuple[str, ...]] = {}
    """For each loose column, the ids that were excluded from the table. It may still have other spellings of them."""


class IdSummary(_Header):
    """What a table's owner reviews before approving. Of these numbers, the peer learns only `ids`."""

    rows: int
    ids: int
    """The number of distinct ids."""
    missing: int
    """The rows that are skipped, because an id column is blank or missing."""
    repeated: int
    """The rows whose id is also in an earlier row."""
    notes: tuple[Annotated[str, WrapValidator(keep_structure)], ...] = ()
    shapes: dict[str, str] = {}
    """For each id column except dates, its most frequent shapes with their numbers of rows."""


class Long(_Header):
    """Carries a request whose excluded ids may not fit in a header. Parts: that request as JSON, and then its own."""

    do: Literal["long"] = "long"


class Load(_Header):
    """Read the ids and keep them, and check that the kept columns can be read. Reply: `IdSummary`."""

    do: Literal["load"] = "load"
    table: IdTable


class Start(_Header):
    """Begin an attempt with fresh keys. Parts: the context. Reply: `Started`."""

    do: Literal["start"] = "start"
    purpose: Purpose
    is_proposer: bool
    peer_ids: int


class Started(_Header):
    """The attempt is ready for its first step."""


class Advance(_Header):
    """Take a step. Parts: the peer's message. Reply: `Advanced`."""

    do: Literal["advance"] = "advance"


class Advanced(_Header):
    """Parts: the message to the peer, if there is one."""

    progress: float = 0.0
    is_done: bool = False
    fault: str | None = None
    """How the peer violated the protocol."""


class Report(_Header):
    """Return the result of a finished attempt. Reply: `Reported`."""

    do: Literal["report"] = "report"


class Reported(_Header):
    """Parts: `Result.rows` as native int64, and the concatenated `Result.keys`."""

    shared: int | None


class Build(_Header):
    """Write the table of a new data set. Reply: `Built`.

    Parts: `Result.rows` as little-endian int64, the concatenated `Result.keys`, and a secret seed for the rows' order.
    It needs no earlier request, because a daemon may have restarted since the attempt.
    """

    do: Literal["build"] = "build"
    table: IdTable
    purpose: Purpose
    output: str
    """The path of an in-memory file."""
    excluded: frozenset[str] = frozenset()
    """The normalized ids whose keys were excluded from an earlier version of a matched data set."""


class Built(_Header):
    """Parts: for a match, a JSON object with the id of each key."""

    rows: int
    """If it is 0, nothing was written."""
    kind: str = ""
    types: dict[str, str] | None = None
    """The type of each column; None if the table has its source's."""
