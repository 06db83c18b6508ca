"""Encodes values to bytes and decodes them, by the type hints of dataclasses."""

from typing import Any

from node.base.codec.hints import DecodeError
from node.base.codec.reading import reader
from node.base.codec.writing import writer


def encode(value: Any, as_type: Any = None) -> bytes:
    """Encode `value`, a dataclass instance (or any value of the type `as_type`).

    Raises `ValueError` if a field does not fit its type, such as an int beyond 64 bits or a wrong size.
    """
    parts: list[bytes] = []
    hint: Any = as_type if as_type is not None else type(value)
    writer(hint)(value, parts)
    return b"".join(parts)


def decode[T](as_type: type[T], data: bytes) -> T:
    """The value of `as_type` whose encoding is exactly `data`. Raises `DecodeError`."""
    hint: Any = as_type
    data = bytes(data)
    value: T
    value, stop = reader(hint)(data, 0)
    if stop != len(data):
        raise DecodeError(
            f"trailing data: {len(data) - stop} bytes after the end of {getattr(as_type, '__name__', as_type)}"
        )
    return value
