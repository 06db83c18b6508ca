"""The protocol between the daemon and its child processes: frames over the child's stdin and stdout.

A frame has a 12-byte head (the JSON header's length as u32 and the body's length as u64, big-endian), the header, and
the body. The body is the concatenation of raw parts, whose lengths the header lists under `parts`. A request names its
action in `do`, and is answered by any number of `progress` frames and then one `done` or `error`.
"""

import json
import struct
from collections.abc import Callable, Mapping, Sequence, Sized
from io import BufferedReader
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

from node.base.buffers.views import blocks_of
from node.base.documents import read_object
from node.base.message_layouts import layouts_of, with_layouts

if TYPE_CHECKING:
    from node.base.buffers.storage import Readable

HEAD: Final = struct.Struct(">IQ")
HEADER_BYTES_MAX: Final = 256 * 1024
"""Large enough for a note about each of a recipe's hundreds of columns."""
LAYOUTS: Final = "layouts"
"""The header's key for the structure of its messages."""
BODY_BYTES_MAX: Final = 3 << 29
"""Limit on what a parent reads into memory, apart from a model whose size it knows."""
FRAME_BYTES_MAX: Final = (16 << 30) + BODY_BYTES_MAX
"""Room for the largest model, with its preprocessing and the tensors that a script keeps at its member."""

Room = Callable[[Mapping[str, Any]], bytearray | None]
"""Given a header, it may return a buffer of the last part's length. That buffer is filled, and stands for the part."""


class FrameError(Exception):
    """The other side violated the protocol, or exited in the middle of a frame."""


def frame_head(header: Mapping[str, Any], parts: Sequence[Sized]) -> bytes:
    """Encode a frame's head and header. The caller writes the parts directly, to avoid copying them."""
    text = encode_header({**header, "parts": [len(part) for part in parts]})
    return HEAD.pack(len(text), sum(len(part) for part in parts)) + text


def write_frame(stream: BinaryIO, header: Mapping[str, Any], parts: Sequence["Readable"]) -> None:
    """Write a frame straight from its parts. Blocks; raises `OSError`."""
    stream.write(frame_head(header, parts))
    for part in parts:
        stream.writelines(blocks_of(part))
    stream.flush()


def encode_header(header: dict[str, Any]) -> bytes:
    """A header as JSON, with the layouts of its messages if there is room for them.

    Those of warnings are never left out, because a finding without its code would not stop anything.
    """
    text = _with_layouts(header, layouts_of(header))
    if len(text) > HEADER_BYTES_MAX:
        return _with_layouts(header, layouts_of(header, only_warnings=True))
    return text


def _with_layouts(header: dict[str, Any], layouts: list[dict[str, Any]]) -> bytes:
    if not layouts:
        return json.dumps(header).encode()
    return json.dumps({**header, LAYOUTS: layouts}, separators=(",", ":")).encode()


def read_head(head: bytes, body_bytes_max: int = BODY_BYTES_MAX) -> tuple[int, int]:
    """Returns the lengths of the header and the body. Raises `FrameError` if either exceeds its limit."""
    header_length, body_length = HEAD.unpack(head)
    if header_length > HEADER_BYTES_MAX or body_length > body_bytes_max:
        raise FrameError("the frame is larger than allowed")
    return header_length, body_length


def read_header(data: bytes, body_length: int) -> dict[str, Any]:
    """Parse a header, and check that its `parts` add up to the body's length. Raises `FrameError`."""
    try:
        header = read_object(data)
    except ValueError as error:
        raise FrameError("the header is not a JSON object") from error
    if not isinstance(parts := header.get("parts"), list):
        raise FrameError("the header lists no parts")
    if not all(isinstance(part, int) and part >= 0 for part in parts) or sum(parts) != body_length:
        raise FrameError("the part lengths do not add up to the body's length")
    layouts = header.pop(LAYOUTS, None)
    return with_layouts(header, layouts)


def cut_body(lengths: Sequence[int], body: bytes) -> list[bytes]:
    """Split a body into parts of these lengths."""
    parts = []
    start = 0
    for length in lengths:
        # Don't copy a single part: it may be a whole model.
        parts.append(body if length == len(body) else body[start : start + length])
        start += length
    return parts


def read_request(stream: BinaryIO, room: Room | None = None) -> tuple[dict[str, Any], list[bytes]] | None:
    """The next frame's header and parts; None at the end of the stream. Raises `FrameError`."""
    head = stream.read(HEAD.size)
    if not head:
        return None
    if len(head) < HEAD.size:
        raise FrameError("the stream ended in the middle of a frame")
    header_length, body_length = read_head(head, FRAME_BYTES_MAX)
    header = read_header(_read_exactly(stream, header_length), body_length)
    last = None if room is None else room(header)
    if last is None:
        return header, [_read_exactly(stream, length) for length in header["parts"]]
    parts = [_read_exactly(stream, length) for length in header["parts"][:-1]]
    if cast("BufferedReader", stream).readinto(last) != header["parts"][-1]:
        raise FrameError("the stream ended in the middle of a frame")
    return header, [*parts, cast("bytes", last)]


def _read_exactly(stream: BinaryIO, length: int) -> bytes:
    data = stream.read(length)
    if len(data) < length:
        raise FrameError("the stream ended in the middle of a frame")
    return data
