"""Interfaces for I/O: clock, keys, disk and network. Production code and test fakes both implement them.

Members have two connections: one for small control messages, and a "bulk" one for data sets, updates and snapshots.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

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

    @property
    def revision(self) -> object:
        """A hashable value that changes whenever the state does, for use in cache keys."""
        ...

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

    def caller_certificates(self, org: OrgId) -> tuple[bytes, ...]:
        """Those of `certificates` with which it may also call this member. The others are only for dialling it."""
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

    def seal(self, name: str, content: bytes | memoryview) -> bytes:
        """Encrypt `content`. It can only be decrypted with the same `name`."""
        ...

    def open(self, name: str, sealed: bytes) -> bytes:
        """Decrypt content that was encrypted with this name. Raises `FileError`."""
        ...
