"""Files of records that are encrypted one by one, so that no second copy of the whole content is ever in memory."""

from io import BufferedReader

from node.base.codec import DecodeError

RECORD_BYTES_MAX = 16 << 20
_LENGTH_BYTES = 4


def record(sealed: bytes) -> tuple[bytes, bytes]:
    """The parts of a record: its length and its content."""
    return len(sealed).to_bytes(_LENGTH_BYTES, "big"), sealed


def read_record(file: BufferedReader) -> bytes:
    """The next record's content, which is shorter if the file is truncated. Raises `DecodeError` and `OSError`."""
    length = int.from_bytes(file.read(_LENGTH_BYTES), "big")
    if length > RECORD_BYTES_MAX:
        raise DecodeError(f"a record claims to have {length} bytes")
    return file.read(length)
