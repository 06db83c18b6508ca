"""The setup, inputs and effects of chained sums.

`S` is the algorithm's state. The core only hands it back, so the engine keeps no state of its own between two sums.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Final

from node.base.types import Digest, OrgId, Tick
from node.core.averaging.sum.integers import Int32s

SUMS_MAX: Final = 32
MEMBERS_MAX: Final = 64
CHECKPOINT_AFTER_MS: Final = 3000


@dataclass(frozen=True, slots=True)
class Setup:
    """One member's view of one ledger round. Members must agree on all but `org`, the secrets and the interval."""

    org: OrgId
    chain_id: bytes
    job: bytes
    training_round: int
    base: Digest
    """The digest of the state that the round starts from."""
    salt: bytes
    """Known only to the participants. It keeps other members from guessing sums from the transcript's hash."""
    keys: Mapping[OrgId, bytes]
    """The public node key of every participant, including this member."""
    secrets: Mapping[OrgId, bytes]
    """The job's X25519 secret with each peer. Two members may have none, because their sum hides nothing."""
    words_max: int
    """No sum is longer. This bounds what is buffered for a peer."""
    sums_max: int = SUMS_MAX
    checkpoint_after_ms: int = CHECKPOINT_AFTER_MS
    seal_secret: bytes | None = None
    """If set, the sums are sealed, and two members need `secrets` too. It is private, and survives a restart."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The result of a round's sums. It is the same in every attempt, and a member never stores two for one round."""

    sums: int
    transcript: Digest
    """A salted hash of every state and total."""
    state: Digest
    """The digest of the last state."""


# Inputs


@dataclass(frozen=True, slots=True)
class Connected:
    """A new ordered stream to `peer` has opened, and carries all later `Send`s. Earlier ones may have been lost."""

    peer: OrgId


@dataclass(frozen=True, slots=True)
class Received:
    """The next message on the latest stream from `peer`, whom the transport has authenticated."""

    peer: OrgId
    message: bytes


@dataclass(frozen=True, slots=True)
class Contributed:
    """The outcome of `Contribute`: at most `words_max` words. The core doesn't change them."""

    words: Int32s


@dataclass(frozen=True, slots=True)
class Advanced[S]:
    """The outcome of `Advance`. No sum follows a state that `is_final`."""

    state: S
    digest: Digest
    is_final: bool = False


@dataclass(frozen=True, slots=True)
class CheckpointWanted:
    """Ask for a checkpoint as early as possible, such as because the job was stopped."""


type Input[S] = Connected | Received | Contributed | Advanced[S] | CheckpointWanted | Tick
"""There are no timers. A `Tick` only starts a member that has no peers."""

# Effects. Perform them in order, also across steps. `WriteLog`, `Seal` and `Store` must be durable before a later one.


@dataclass(frozen=True, slots=True)
class Send:
    """Queue at most `MESSAGE_BYTES_MAX` bytes on the stream to `peer`. Drop them if that stream has closed."""

    peer: OrgId
    message: bytes


@dataclass(frozen=True, slots=True)
class Contribute[S]:
    """Compute this member's words from `state`, which follows `sums` sums of this round. Outcome: `Contributed`.

    At most one `Contribute` or `Advance` is outstanding. Each needs its outcome, even after `Restarted`.
    """

    state: S
    sums: int


@dataclass(frozen=True, slots=True)
class Advance[S]:
    """Compute the next state. It must depend on nothing that can change during the round. Outcome: `Advanced`."""

    state: S
    total: Int32s


@dataclass(frozen=True, slots=True)
class WriteLog:
    """Write `record` at `offset` of this round's log, and sync it."""

    offset: int
    record: bytes


@dataclass(frozen=True, slots=True)
class Seal:
    """Record the `digest` of a masked total and its seed commitments, for the sum after `sums` sums of this round.

    If that sum has another digest already, perform no later effect, and leave the job as for `Cause.OTHER_STATE`.
    """

    sums: int
    digest: Digest


@dataclass(frozen=True, slots=True)
class Store[S]:
    """Store the round's last state durably, replacing any earlier one. It counts only after `Finished`."""

    state: S


@dataclass(frozen=True, slots=True)
class Restarted:
    """A new attempt begins. The streams stay open, and the messages that are still queued are no longer needed."""

    reason: str


@dataclass(frozen=True, slots=True)
class Finished:
    """Every member has stored this result, so report it to the ledger. Members that restart still need answers."""

    checkpoint: Checkpoint


@dataclass(frozen=True, slots=True)
class PeerFault:
    """`peer` sent an invalid message, which was dropped. Close the stream from it, and open another after a pause."""

    peer: OrgId
    reason: str


class Cause(Enum):
    """Why a round cannot finish."""

    OTHER_STATE = "other-state"
    """A repeated attempt led to another state or checkpoint, so a participant changed its values."""
    OTHER_WORDS = "other-words"
    """This member's own words differ from those of an earlier attempt, so its rows have changed."""
    EQUIVOCATION = "equivocation"
    """The culprit signed two different totals for one sum."""
    WRONG_SIZE = "wrong-size"
    """The culprit signed a range of the wrong size."""
    WRONG_SEED = "wrong-seed"
    """The culprit opened another seed than the one that it committed to."""
    FORK = "fork"
    """A peer has another state or checkpoint, and nothing proves whose fault that is."""
    DAMAGED_LOG = "damaged-log"


@dataclass(frozen=True, slots=True)
class Failed:
    """This member contributes no more, and should leave the job. `culprit` is set only if its signatures prove it."""

    cause: Cause
    reason: str
    culprit: OrgId | None = None


type Effect[S] = (
    Send | Contribute[S] | Advance[S] | WriteLog | Seal | Store[S] | Restarted | Finished | PeerFault | Failed
)
