"""Encodes and decodes frames, with a fast path for chunks.

Chunks carry most of the traffic. Protobuf copies a payload three times to write it and twice to read it; the fast path
copies it once to write and never to read. It produces the same bytes as protobuf (a test compares them), and leaves any
other frame to protobuf.
"""

from dataclasses import dataclass

from google.protobuf.message import DecodeError

from node._proto.link_pb2 import Frame
from node.edge.transport.errors import ProtocolViolation

_CHUNK_IN_FRAME = 6 << 3 | 2
_NUMBER_IN_CHUNK = 1 << 3 | 0
_BODY_IN_CHUNK = 2 << 3 | 2
_VARINT_BYTES_MAX = 10
_LAST = bytes((7 << 3 | 0, 1))
"""The frame's field `last`, which follows the chunk."""
_MORE = bytes((9 << 3 | 0, 1))
"""The frame's field `more`, which follows the chunk."""


@dataclass(frozen=True, slots=True)
class Piece:
    """A chunk of a response, or part of one."""

    number: int
    body: bytes | memoryview
    """In a received frame, this is a view of the frame's bytes."""
    last: bool = False
    """Whether this ends the response."""
    more: bool = False
    """Whether more parts of the same chunk follow."""


def encode_frame(frame: Frame | Piece) -> bytes:
    """Encode a frame as protobuf does."""
    if isinstance(frame, Frame):
        return frame.SerializeToString()
    # Proto3 leaves out what is zero or empty.
    number = bytes((_NUMBER_IN_CHUNK,)) + _varint(frame.number) if frame.number else b""
    head = number + bytes((_BODY_IN_CHUNK,)) + _varint(len(frame.body)) if frame.body else number
    flags = (_LAST if frame.last else b"") + (_MORE if frame.more else b"")
    return b"".join((bytes((_CHUNK_IN_FRAME,)), _varint(len(head) + len(frame.body)), head, frame.body, flags))


def ending(chunk: bytes) -> bytes:
    """Mark an encoded chunk as the last of its response."""
    return chunk + _LAST


def decode_frame(raw: bytes) -> Frame | Piece:
    """Decode a frame. Returns a `Piece` for chunks. Raises `ProtocolViolation`."""
    piece = _plain_chunk(raw)
    if piece is not None:
        return piece
    try:
        frame = Frame.FromString(raw)
    except DecodeError as error:
        raise ProtocolViolation("malformed frame") from error
    if frame.WhichOneof("kind") == "chunk":
        return Piece(frame.chunk.number, frame.chunk.body, frame.last, frame.more)
    return frame


def _plain_chunk(raw: bytes) -> Piece | None:
    """Decode a chunk that has exactly the form of `encode_frame`; None for anything else."""
    chunk = _read_field(raw, 0, _CHUNK_IN_FRAME)
    if chunk is None:
        return None
    size, at = chunk
    end = at + size
    if end > len(raw):
        return None
    flags = raw[end:]
    number = _read_field(raw, at, _NUMBER_IN_CHUNK)
    body = None if number is None else _read_field(raw, number[1], _BODY_IN_CHUNK)
    if number is None or body is None or flags not in (b"", _LAST, _MORE) or body[0] != end - body[1]:
        return None
    return Piece(number[0], memoryview(raw)[body[1] : end], flags == _LAST, flags == _MORE)


def _varint(value: int) -> bytes:
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _read_field(raw: bytes, at: int, tag: int) -> tuple[int, int] | None:
    """Read the number after this tag: (number, offset after it); None if protobuf should decode the frame instead."""
    if at >= len(raw) or raw[at] != tag:
        return None
    value = 0
    for index, byte in enumerate(raw[at + 1 : at + 1 + _VARINT_BYTES_MAX]):
        value |= (byte & 0x7F) << 7 * index
        if byte < 0x80:
            return (value, at + index + 2) if value < 1 << 64 else None
    return None
