"""Interfaces for I/O: clock, keys, disk, network and learner. Production code and test fakes both implement them.

Members have two connections: one for small control messages, and a "bulk" one for data sets, updates and snapshots. A
"recipe" is a training job's specification of its columns, model and hyperparameters.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from node.base.errors import ExplainedError
from node.base.metrics import Evaluation
from node.base.normalization import NormLayer, Span
from node.base.top_levels import TopLevelEntry, TopLevels
from node.base.types import (
    GENESIS_HEIGHT,
    CertifiedBlock,
    CertifiedHeader,
    Digest,
    Height,
    Instant,
    OrgId,
    PublicKey,
    Receipt,
)


class Clock(Protocol):
    """A source of time."""

    def now(self) -> Instant:
        """The current time."""
        ...


class Entropy(Protocol):
    """Random bytes, for salts and nonces."""

    def bytes(self, count: int) -> bytes:
        """`count` unpredictable bytes."""
        ...


class Signer(Protocol):
    """Signs with one private key."""

    @property
    def public_key(self) -> bytes:
        """32 bytes."""
        ...

    def sign(self, message: bytes) -> bytes:
        """64 bytes."""
        ...


class Keyring(Protocol):
    """This member's private keys for signing, of every generation that may still be needed."""

    def signer(self, public_key: PublicKey) -> Signer | None:
        """The signer for this public key; None if this member does not have the private key."""
        ...


Verifier = Callable[[bytes, bytes, bytes], bool]
"""Called with (public key, message, signature); returns whether the signature is valid. Ed25519 in production, a keyed
hash in most simulations."""


class TreeReader(Protocol):
    """The state's tree after the last committed block; read-only."""

    @property
    def top_levels(self) -> TopLevels:
        """The tree's upper levels. Callers must not change them."""
        ...

    def page(self, number: int) -> bytes | None:
        """A page of the levels below the top-level cache."""
        ...


class StateReader(TreeReader, Protocol):
    """The state after the last committed block; read-only and synchronous."""

    def get(self, key: bytes) -> bytes | None:
        """The value at `key`."""
        ...

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Keys with this prefix and their values, sorted by key."""
        ...


@dataclass(frozen=True, slots=True)
class Writes:
    """The changes that a block makes, sorted by key or number. None deletes."""

    state: tuple[tuple[bytes, bytes | None], ...]
    pages: tuple[tuple[int, bytes | None], ...]
    """Pages of the state's tree."""
    top_levels: tuple[TopLevelEntry, ...] = ()
    """Entries of the top-level cache, lowest level first."""


@dataclass(frozen=True, slots=True)
class NewBase:
    """The result of a snapshot: a block and the state after it, from which the member's chain continues."""

    certified: CertifiedBlock
    receipts: tuple[Receipt, ...]
    headers: tuple[CertifiedHeader, ...]
    """Earlier headers, which are needed for trust paths."""
    writes: Callable[[], Iterator[Writes]]
    """Returns the state and its tree as writes to an empty state. May be called on another thread."""


@dataclass(frozen=True, slots=True)
class TransactionRecord:
    """A transaction's position in the chain, and its receipt."""

    height: Height
    index: int
    receipt: Receipt


class ChainReader(Protocol):
    """The committed chain; read-only and synchronous."""

    def height(self) -> Height:
        """The height of the last committed block; 0 if there is none."""
        ...

    def base(self) -> Height:
        """The height of the first whole block: 1, unless the chain was pruned or began with a snapshot."""
        ...

    def block(self, height: Height) -> CertifiedBlock | None:
        """The block at `height` with its certificate; None below the base."""
        ...

    def certified_header(self, height: Height) -> CertifiedHeader | None:
        """The header at `height` with its certificate, also of a pruned block."""
        ...

    def receipts(self, height: Height) -> tuple[Receipt, ...] | None:
        """The receipts of the block at `height`, in its order."""
        ...

    def transaction(self, id_: Digest) -> TransactionRecord | None:
        """The record of a transaction; None if it is in no stored block."""
        ...


class Store(Protocol):
    """The member's ledger on disk."""

    @property
    def state(self) -> StateReader:
        """Reads the state."""
        ...

    @property
    def chain(self) -> ChainReader:
        """Reads the chain."""
        ...

    async def commit(
        self, certified: CertifiedBlock, receipts: Sequence[Receipt], writes: Writes, *, durable: bool
    ) -> None:
        """Write block, certificate, receipts and state in one transaction.

        With `durable`, this and all earlier blocks are synced to disk before it returns. Other blocks may be lost in a
        crash, but never partly, and never before newer ones. Raises `OSError` if the disk fails. Then nothing of this
        block is written, and earlier ones that were not synced may be lost, in which case all later writes fail, too.
        """
        ...

    async def sync(self) -> None:
        """Sync all committed blocks to disk. Raises `OSError`."""
        ...

    async def replace(self, base: NewBase) -> None:
        """Replace the whole chain and state by this block and state, in one transaction, synced before it returns.

        Raises `OSError` if the disk fails, and any error of `base.writes`. Then nothing has changed.
        """
        ...


@dataclass(frozen=True, slots=True)
class Silence:
    """A voting pause: a member that lost its vote log abstains at heights where it may have voted already."""

    until: Height = GENESIS_HEIGHT
    """The first height at which it votes again."""
    recovered_at: Height | None = None
    """The chain's height when the operator ended the pause early with `lepton recover`."""


class VoteLog(Protocol):
    """Records what this member signed for heights that are not final yet, so that it never contradicts itself.

    An entry is a `PeerMessage` in canonical bytes: `Proposal`, `Vote`, `RoundChange` or `PreparedBlock`.
    """

    @property
    def silence(self) -> Silence | None:
        """The stored voting pause. None if the log is missing: then nothing may be signed before `keep_silent`."""
        ...

    def entries(self) -> list[bytes]:
        """The entries for the highest height, in the order in which they were written."""
        ...

    async def append(self, height: Height, entries: Sequence[bytes]) -> None:
        """Write entries for a height and sync them to disk. The height must not be lower than in earlier calls."""
        ...

    async def forget(self, height: Height) -> None:
        """Delete entries up to this height, which is final."""
        ...

    async def keep_silent(self, silence: Silence) -> None:
        """Store the voting pause, synced to disk. Entries for heights after its end are kept."""
        ...

    async def put_aside(self) -> None:
        """Treat the log as missing, also after a restart, because it does not contain everything that was signed."""
        ...


class Transport(Protocol):
    """Sends messages to other members over authenticated connections.

    `send` never blocks and never fails: messages to a peer that is offline or too slow are dropped. `on_link` reports
    when the peer is connected again.
    """

    def send(self, peer: OrgId, message: bytes) -> None:
        """Queue a control message: a `PeerMessage` in canonical bytes."""
        ...

    def fetch(self, peer: OrgId, request: bytes) -> AsyncIterator[bytes | memoryview]:
        """Send a request on the bulk connection and yield the response in chunks. Raises `LinkError`.

        Chunks may be views into a buffer: copy those that you keep. An empty chunk reports progress on a slow
        connection: 64 KiB more of the next chunk have arrived.
        """
        ...

    def connected(self) -> frozenset[OrgId]:
        """The peers with a control connection."""
        ...

    def cut(self, peer: OrgId, seconds: float, reason: str) -> None:
        """Disconnect the peer, and refuse connections with it for this time."""
        ...


class LinkError(OSError):
    """A peer cannot be reached, disconnected during its response, or refused; the message says which."""


class BadChunk(Exception):
    """A peer sent something other than the requested chunk; the message has the details."""


BulkServer = Callable[[OrgId, bytes], AsyncIterator[bytes | memoryview]]
"""Called with (peer, request); yields the response in chunks, each at most 2 MiB and valid until the next one.

Raises `BulkRefused` to refuse the request.
"""


class PeerRefused(LinkError):
    """The peer is reachable, but refused the request."""


class BulkRefused(Exception):
    """Refuses a bulk request. The message is sent to the peer, which gets a `PeerRefused`."""


OnMessage = Callable[[OrgId, bytes], None]
"""Called with (peer, message) for each control message from an authenticated peer."""

OnLink = Callable[[OrgId, bool], None]
"""Called with (peer, up) when a control connection opens or closes."""


class Members(Protocol):
    """Which organisations may connect, according to the ledger. The transport checks this for every connection."""

    def certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """The organisation's valid TLS certificates (DER), newest first; empty for non-members.

        For a while after a renewal, the previous one is also valid.
        """
        ...

    def addresses(self, org: OrgId) -> tuple[str, ...]:
        """The addresses at which it can be reached, each `host:port`."""
        ...

    def orgs(self) -> tuple[OrgId, ...]:
        """All organisations that may connect: members and candidates."""
        ...

    def data_key(self, org: OrgId) -> PublicKey | None:
        """The organisation's key for encrypting data; None if it has no valid one."""
        ...


class Sealer(Protocol):
    """Encrypts files on this member's own disk."""

    def seal(self, name: str, content: bytes) -> bytes:
        """Encrypt `content`. It can only be decrypted with the same `name`."""
        ...

    def open(self, name: str, sealed: bytes) -> bytes:
        """Decrypt content that was encrypted with this name. Raises `FileError`."""
        ...


@dataclass(frozen=True, slots=True)
class Statistics:
    """The statistics that a member shares about its training data, so that all members preprocess it identically."""

    blob: bytes
    """Canonical JSON: the coarse distribution of each numeric column, and the categories. Small groups are
    suppressed."""
    rows: int
    """The number of this member's training rows."""
    notes: tuple[str, ...] = ()
    """Local only: warnings that affect the model, such as rows with unknown categories."""
    reading: tuple[str, ...] = ()
    """Local only: notes on how the file was parsed."""
    outside: Mapping[str, str] = field(default_factory=dict)
    """Local only: a message for each column whose values are mostly outside the job's stated range."""


@dataclass(frozen=True, slots=True)
class PreparedModel:
    """The preprocessing and initial model, computed from the recipe and all statistics. Identical at every member."""

    preparation: bytes
    """Canonical JSON: columns, categories, means, scales, model and layout of its tensors."""
    length: int
    """The number of float32 values in the flat model."""
    initial: bytes
    """The initial parameters: flat little-endian float32, 4 x `length` bytes."""
    notes: tuple[str, ...] = ()
    """Local only: warnings about members whose statistics are unusable."""


@dataclass(frozen=True, slots=True)
class Trained:
    """The result of a member's local training in one round."""

    parameters: bytes
    """Flat little-endian float32, with the same length as the base model."""
    loss: float
    """Mean training loss over the last local epoch, without the weight decay term."""
    judged: Evaluation | None = None
    """The base model's metrics on this member's held-out rows; None if the recipe has no holdout."""


class LearnerError(ExplainedError):
    """The recipe, the data, a member's statistics or the learning process cannot be used; the message says why."""


class Learner(Protocol):
    """Trains on this member's rows in a separate process. Every method can raise `LearnerError`."""

    async def statistics(self, job: Digest, recipe: bytes, data: Path) -> Statistics:
        """Validate `data` (CSV or Parquet) against the recipe and compute its statistics."""
        ...

    def check_statistics(self, recipe: bytes, blob: bytes) -> None:
        """Reject statistics that this member may not share, as `statistics` does. For stored ones. Blocking."""
        ...

    def start_of(self, recipe: bytes) -> tuple[Digest, int] | None:
        """The SHA-256 of the file with the initial parameters, and their count, if the recipe names one."""
        ...

    async def prepare(
        self, job: Digest, recipe: bytes, blobs: Mapping[OrgId, bytes], start: bytes | None = None
    ) -> PreparedModel:
        """Combine the members' statistics; the same blobs give the same bytes on every machine.

        `start` is the file with the initial parameters, if the recipe names one.
        """
        ...

    async def load(self, job: Digest, preparation: bytes, data: Path) -> None:
        """Load `data` if it is not loaded yet, so that `train` and `judge` can start immediately."""
        ...

    async def train(
        self,
        job: Digest,
        preparation: bytes,
        data: Path,
        training_round: int,
        base: bytes,
        progress: Callable[[str], None],
    ) -> Trained:
        """Train from `base` for the recipe's local epochs, and call `progress` with a short line at least once per
        epoch.

        Other participants can read these lines, so they must reveal nothing about the rows.
        """
        ...

    async def judge(self, job: Digest, preparation: bytes, data: Path, parameters: bytes) -> Evaluation | None:
        """Evaluate a model on the held-out rows of `data`; None if the recipe has no holdout."""
        ...

    def model_file(self, preparation: bytes, parameters: bytes) -> bytes:
        """Serialize a model and its preprocessing as safetensors. The file's SHA-256 is the model's digest."""
        ...

    def open_model(self, file: bytes) -> tuple[bytes, bytes]:
        """Parse a model file into (preprocessing, parameters). Rejects any other format."""
        ...

    def require_approved(self, recipe: bytes, preparation: bytes) -> None:
        """Reject a model's preprocessing unless it belongs to the approved recipe."""
        ...

    def pooled_layers(self, preparation: bytes) -> tuple[NormLayer, ...]:
        """The model's BatchNorm layers, if the job pools their statistics."""
        ...

    def buffers(self, preparation: bytes) -> tuple[Span, ...]:
        """The positions of the model's buffers, which are not trained by gradient descent."""
        ...

    def tensors(self, preparation: bytes) -> tuple[tuple[str, int], ...]:
        """The name and size of each tensor in the flat model, in order."""
        ...

    def worked_s(self, job: Digest) -> float | None:
        """The CPU time that the job's process has used; None if it has none. Blocking."""
        ...

    async def close(self, job: Digest) -> None:
        """Stop the job's process and wait for it."""
        ...
