"""The short way for chunks writes and reads what protobuf does."""

import pytest
from google.protobuf.message import DecodeError
from hypothesis import example, given
from hypothesis import strategies as st

from node._proto.link_pb2 import Chunk, Frame, Hello
from node.edge.transport.errors import ProtocolViolation
from node.edge.transport.wire import Piece, decode_frame, encode_frame, ending

NUMBERS = st.integers(0, 2**64 - 1)


LAST = Frame(last=True).SerializeToString()


@given(NUMBERS, st.binary(max_size=300) | st.binary(max_size=300).map(lambda body: body + LAST), st.booleans())
def test_a_chunk_has_protobufs_own_bytes(number, body, last):
    raw = encode_frame(Piece(number, body, last))

    assert raw == Frame(chunk=Chunk(number=number, body=body), last=last).SerializeToString()
    assert decode_frame(raw) == Piece(number, body, last)
    assert last or ending(raw) == encode_frame(Piece(number, body, last=True))


@pytest.mark.parametrize("size", [127, 128, 16_383, 16_384, 1 << 20])
def test_sizes_around_the_edges_of_a_varint(size):
    raw = encode_frame(Piece(7, bytes(size)))

    assert raw == Frame(chunk=Chunk(number=7, body=bytes(size))).SerializeToString()
    assert decode_frame(raw) == Piece(7, bytes(size))


def almost(chunk):
    """Its bytes with some of them cut, doubled or others."""
    raw = encode_frame(chunk)
    return st.tuples(st.integers(0, len(raw)), st.integers(0, len(raw)), st.binary(max_size=3)).map(
        lambda cut: raw[: cut[0]] + cut[2] + raw[cut[1] :]
    )


CHUNKS = st.builds(Piece, NUMBERS, st.binary(max_size=9), st.booleans(), st.booleans())


@example(b"H\x012\x00")
@example(b"2\x05\x08\x00\x12\x01")
@given(st.binary(max_size=60) | st.builds(lambda tail: b"\x32" + tail, st.binary(max_size=60)) | CHUNKS.flatmap(almost))
def test_any_bytes_mean_what_they_mean_to_protobuf(raw):
    try:
        expected = Frame.FromString(raw)
    except DecodeError:
        with pytest.raises(ProtocolViolation):
            decode_frame(raw)
        return

    if expected.WhichOneof("kind") == "chunk":
        assert decode_frame(raw) == Piece(expected.chunk.number, expected.chunk.body, expected.last, expected.more)
    else:
        assert decode_frame(raw) == expected


def test_other_frames_are_protobufs():
    frame = Frame(hello=Hello(version_highest=1, org="a"))

    assert decode_frame(encode_frame(frame)) == frame
