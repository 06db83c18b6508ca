"""The encrypted file in which this member keeps its update, so that it can serve it after a restart.

After a marker byte, the file is a sequence of records, each with its length and encrypted on its own: a header, then
the update's leaves in pieces. So no second copy of the update is ever in memory. Earlier releases encrypted it whole.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from io import BufferedReader

from node.base.codec import decode, encode
from node.base.ports import Sealer
from node.base.types import Digest
from node.core.averaging.fedavg import Buffers
from node.core.averaging.sum import CommittedUpdate, Encoded, Layout
from node.core.averaging.sum.integers import allocate
from node.engine.training.records import read_record, record
from node.ledger.contracts.training import Aggregation, LeafHash
from node.ml.normalization import NormLayer, Span

_MARKER = b"\x02"
"""Files that were encrypted whole begin with 0x01."""
_PIECE_BYTES = 1 << 19


@dataclass(frozen=True, slots=True)
class OwnUpdate:
    """This member's update, with the model and the scale that it refers to."""

    base: Digest
    exponent: int
    encoded: Encoded


@dataclass(frozen=True, slots=True)
class _StoredLayout:
    length: int
    width: int
    leaf: int
    aggregation: Aggregation
    pooled: tuple[NormLayer, ...]
    """Earlier releases listed the BatchNorm layers, from which it follows which values are wide."""
    wide: tuple[Span, ...]

    @classmethod
    def of(cls, layout: Layout) -> "_StoredLayout":
        wide = tuple(Span(*span) for span in layout.wide)
        return cls(layout.length, layout.width, layout.leaf, layout.aggregation, (), wide)

    def layout(self, leaf_hash: LeafHash) -> Layout:
        wide = Buffers(self.wide, self.pooled).wide(self.length)
        return Layout(self.length, self.width, self.leaf, self.aggregation, wide, leaf_hash)


@dataclass(frozen=True, slots=True)
class _Header:
    base: Digest
    exponent: int
    peak_exponent: int
    clipped: int
    seed: bytes
    layout: _StoredLayout
    root: Digest


@dataclass(frozen=True, slots=True)
class _ReleasedUpdate:
    training_round: int
    base: Digest
    exponent: int
    peak_exponent: int
    clipped: int
    seed: bytes
    packed: bytes


def seal_update(sealer: Sealer, name: str, own: OwnUpdate) -> Iterator[bytes]:
    """The parts of the file `name`."""
    encoded, update = own.encoded, own.encoded.update
    layout = _StoredLayout.of(update.layout)
    header = _Header(own.base, own.exponent, encoded.peak_exponent, encoded.clipped, update.seed, layout, update.root)
    yield _MARKER
    yield from record(sealer.seal(name, encode(header)))
    for at in range(0, len(update.packed), _PIECE_BYTES):
        piece = bytes(update.packed[at : at + _PIECE_BYTES])
        yield from record(sealer.seal(_piece_name(name, header, at), piece))


def open_update(sealer: Sealer, name: str, file: BufferedReader, leaf: int, leaf_hash: LeafHash) -> OwnUpdate:
    """Read the file `name`, of a job with `leaf` slots per leaf and this hash.

    Raises `DecodeError`, `FileError` and `OSError`.
    """
    header: _Header | _ReleasedUpdate
    if file.peek(1)[:1] == _MARKER:
        file.read(1)
        header = decode(_Header, sealer.open(name, read_record(file)))
        layout = header.layout.layout(leaf_hash)
        packed = allocate(layout.update_bytes(0, layout.count))
        for at in range(0, len(packed), _PIECE_BYTES):
            packed[at : at + _PIECE_BYTES] = sealer.open(_piece_name(name, header, at), read_record(file))
        update = CommittedUpdate(layout, packed, header.seed)
    else:
        header = decode(_ReleasedUpdate, sealer.open(name, file.read()))
        # Serving and summing don't distinguish values from padding.
        update = CommittedUpdate(Layout(len(header.packed) // 3, leaf, leaf), header.packed, header.seed)
    return OwnUpdate(header.base, header.exponent, Encoded(update, header.peak_exponent, header.clipped))


def _piece_name(name: str, header: _Header, at: int) -> str:
    """Binds a piece to its update and its position."""
    return f"{name} ({header.root.hex()}, byte {at})"
