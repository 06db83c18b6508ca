"""Maps type hints to encodings, sizes and validity checks."""

import dataclasses
import enum
import struct
import types
import typing
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Any

U32 = struct.Struct(">I")
_SIZES: dict[Any, int] = {}
_CHECKS: dict[Any, Callable[[Any], bool]] = {}
_CACHING_CLASSES: set[type] = set()
_VERSION_FIELDS: dict[type, str] = {}
_ORIGINALS: dict[type, int | None] = {}
VERSION_MARK = b"\xff"


class DecodeError(ValueError):
    """The bytes are not a valid encoding of the requested type. If a peer sent them, this is a peer fault."""


def register_size(new_type: Any, size: int) -> None:
    """Declare that values of the NewType over `bytes` have exactly `size` bytes."""
    _SIZES[new_type] = size


def register_check(new_type: Any, check: Callable[[Any], bool]) -> None:
    """Declare which values of the NewType are valid. Both `encode` and `decode` refuse others."""
    _CHECKS[new_type] = check


def caches_encoding[T](cls: type[T]) -> type[T]:
    """Class decorator: store a decoded value's bytes in its cached property `encoded`, and reuse them to encode it.

    For frozen dataclasses. A value has only one encoding, so the bytes are the same as if it were encoded again.
    """
    _CACHING_CLASSES.add(cls)
    return cls


def has_cached_encoding(cls: Any) -> bool:
    """Whether the class is decorated with `caches_encoding`."""
    return cls in _CACHING_CLASSES


def versioned[T](name: str, original: int | None = 1) -> Callable[[type[T]], type[T]]:
    """Class decorator: `name` is a later field, such as a version, whose `original` value isn't encoded.

    So earlier records keep their encoding. Any other value is encoded first, after `VERSION_MARK`. The class's first
    field must be a string or a sequence, whose length cannot begin with that byte.
    """

    def register(cls: type[T]) -> type[T]:
        _VERSION_FIELDS[cls] = name
        _ORIGINALS[cls] = original
        first = next(iter(typing.get_type_hints(cls).values()))
        assert first is str or typing.get_args(first)[1:] == (...,), "the version mark would be ambiguous"
        return cls

    return register


def version_field(cls: Any) -> str | None:
    """The name given to `versioned`, if the class has that decorator."""
    return _VERSION_FIELDS.get(cls)


def version_hint(cls: Any) -> Any:
    """The type of the `version_field`, when it is encoded."""
    hint = typing.get_type_hints(cls)[_VERSION_FIELDS[cls]]
    return optional(hint) or hint


def original_version(cls: Any) -> int | None:
    """The `original` given to `versioned`."""
    return _ORIGINALS[cls]


@dataclass(frozen=True, slots=True)
class Scalar:
    """How to encode a simple type: as a fixed number of bytes, or as a length and bytes."""

    letter: str
    """The format character for `struct`; for bytes and text, that of their length."""
    size: int | None = None
    """The exact size of a sized NewType. It must be checked, because `struct` would truncate or pad other values."""
    kind: type | None = None
    """`bool`, `bytes`, `str` or an `IntEnum`, to convert what `struct` reads; None if it needs no conversion."""
    check: Callable[[Any], bool] | None = None
    name: str = ""


def scalar(hint: Any) -> Scalar | None:
    """How to encode the hint's type; None for dataclasses, unions and tuples."""
    if isinstance(hint, typing.NewType):
        size = _SIZES.get(hint)
        base = Scalar(f"{size}s", size) if size is not None else scalar(hint.__supertype__)
        if base is None:
            return None
        return dataclasses.replace(base, check=_CHECKS.get(hint), name=hint.__name__)
    if not isinstance(hint, type):
        return None
    if issubclass(hint, enum.IntEnum) or hint is bool:
        return Scalar("B", kind=hint, name=hint.__name__)
    if hint in (bytes, str):
        return Scalar("I", kind=hint, name=hint.__name__)
    return Scalar("q", name="int") if hint is int else None


@cache
def fields(hint: Any) -> tuple[tuple[str, Any], ...]:
    """Names and hints of a dataclass's fields, in order, except its `version_field`."""
    hints = typing.get_type_hints(hint)
    names = (field.name for field in dataclasses.fields(hint))
    return tuple((name, hints[name]) for name in names if name != version_field(hint))


def optional(hint: Any) -> Any:
    """T for the hint `T | None`; None for every other hint."""
    arms = union(hint)
    return next((arm for arm in arms if arm is not type(None)), None) if type(None) in arms else None


def union(hint: Any) -> tuple[Any, ...]:
    """The types in a union, in order; empty for every other hint."""
    return typing.get_args(hint) if typing.get_origin(hint) in (typing.Union, types.UnionType) else ()


def item(hint: Any) -> Any:
    """T for the hint `tuple[T, ...]`; None for every other hint."""
    return typing.get_args(hint)[0] if typing.get_origin(hint) is tuple else None


def compile_function(name: str, lines: list[str], names: dict[str, Any]) -> Any:
    """Compile `lines` and return the function `name`. The source is built only from our own types, never from input."""
    exec("\n".join(lines), names)
    return names[name]
