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
from node.core.averaging import CommittedUpdate, Encoded, Layout
from node.core.averaging.integers import allocate
from node.engine.training.records import read_record, record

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
class _Header:
    base: Digest
    exponent: int
    peak_exponent: int
    clipped: int
    seed: bytes
    layout: Layout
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
    header = _Header(
        own.base, own.exponent, encoded.peak_exponent, encoded.clipped, update.seed, update.layout, update.root
    )
    yield _MARKER
    yield from record(sealer.seal(name, encode(header)))
    for at in range(0, len(update.packed), _PIECE_BYTES):
        piece = bytes(update.packed[at : at + _PIECE_BYTES])
        yield from record(sealer.seal(_piece_name(name, header, at), piece))


def open_update(sealer: Sealer, name: str, file: BufferedReader, leaf: int) -> OwnUpdate:
    """Read the file `name`, of a job with `leaf` slots per leaf. Raises `DecodeError`, `FileError` and `OSError`."""
    header: _Header | _ReleasedUpdate
    if file.peek(1)[:1] == _MARKER:
        file.read(1)
        header = decode(_Header, sealer.open(name, read_record(file)))
        packed = allocate(header.layout.update_bytes(0, header.layout.count))
        for at in range(0, len(packed), _PIECE_BYTES):
            packed[at : at + _PIECE_BYTES] = sealer.open(_piece_name(name, header, at), read_record(file))
        update = CommittedUpdate(header.layout, packed, header.seed)
    else:
        header = decode(_ReleasedUpdate, sealer.open(name, file.read()))
        # Serving and summing don't distinguish values from padding.
        update = CommittedUpdate(Layout(len(header.packed) // 3, leaf, leaf), header.packed, header.seed)
    return OwnUpdate(header.base, header.exponent, Encoded(update, header.peak_exponent, header.clipped))


def _piece_name(name: str, header: _Header, at: int) -> str:
    """Binds a piece to its update and its position."""
    return f"{name} ({header.root.hex()}, byte {at})"
