"""Generates a decoder function for a type hint. `writing` generates the matching encoder."""

import dataclasses
import struct
from collections.abc import Callable
from functools import cache
from typing import Any

from node.base.codec.hints import (
    U32,
    VERSION_MARK,
    DecodeError,
    Scalar,
    compile_function,
    fields,
    has_cached_encoding,
    item,
    optional,
    original_version,
    scalar,
    union,
    version_field,
    version_hint,
)

Reader = Callable[[bytes, int], tuple[Any, int]]

_SHOWN_CHARACTERS_MAX = 64
"""How much of an invalid value an error quotes. The value may be megabytes long, and errors are logged and cached."""


@cache
def reader(hint: Any) -> Reader:
    """A function that reads the value at an offset, and returns it with the offset after it. Raises `DecodeError`."""
    if (inner := optional(hint)) is not None:
        return _optional_reader(reader(inner))
    if arms := union(hint):
        return _union_reader(tuple(reader(arm) for arm in arms))
    if (entry := item(hint)) is not None:
        return _tuple_reader(reader(entry))
    if (name := version_field(hint)) is not None:
        return _versioned_reader(name, original_version(hint), reader(version_hint(hint)), _plain_reader(hint))
    return _plain_reader(hint)


def _versioned_reader(name: str, original: int | None, read_version: Reader, inner: Reader) -> Reader:
    def read_versioned(data: bytes, at: int) -> tuple[Any, int]:
        version = original
        if data[at : at + 1] == VERSION_MARK:
            version, at = read_version(data, at + 1)
            if version == original:
                raise DecodeError(f"version {original} is encoded without a version mark")
        value, at = inner(data, at)
        return dataclasses.replace(value, **{name: version}), at

    return read_versioned


def _optional_reader(inner: Reader) -> Reader:
    def read_optional(data: bytes, at: int) -> tuple[Any, int]:
        if at >= len(data):
            raise _truncated(data, at, 1)
        flag = data[at]
        if flag > 1:
            raise _not_bool(flag)
        return inner(data, at + 1) if flag else (None, at + 1)

    return read_optional


def _union_reader(arms: tuple[Reader, ...]) -> Reader:
    count = len(arms)

    def read_union(data: bytes, at: int) -> tuple[Any, int]:
        if at >= len(data):
            raise _truncated(data, at, 1)
        tag = data[at]
        if tag >= count:
            raise DecodeError(f"union tag {tag} is out of range for {count} variants")
        return arms[tag](data, at + 1)

    return read_union


def _tuple_reader(entry: Reader) -> Reader:
    unpack = U32.unpack_from

    def read_tuple(data: bytes, at: int) -> tuple[Any, int]:
        left = len(data) - at - 4
        if left < 0:
            raise _truncated(data, at, 4)
        (count,) = unpack(data, at)
        # Every item has at least one byte, so a larger count is wrong.
        if count > left:
            raise DecodeError(f"truncated data: {count} items cannot fit in {left} bytes")
        at += 4
        items = []
        for _ in range(count):
            value, at = entry(data, at)
            items.append(value)
        return tuple(items), at

    return read_tuple


def _plain_reader(hint: Any) -> Reader:
    """A reader for a dataclass or a simple type."""
    source = _Source()
    spec = scalar(hint)
    if spec is not None:
        source.scalar("value_", spec)
        result = "value_"
    else:
        for name, field_hint in fields(hint):
            source.field(name, field_hint)
        source.names["cls"] = hint
        result = f"cls({', '.join(f'{name}_' for name, _ in fields(hint))})"
    read: Reader = source.build(result)
    if not has_cached_encoding(hint):
        return read

    def read_and_cache(data: bytes, at: int) -> tuple[Any, int]:
        value, stop = read(data, at)
        value.__dict__["encoded"] = data[at:stop]
        return value, stop

    return read_and_cache


class _Source:
    """Builds the source of a reader. Adjacent fields of fixed size are read by one `struct` call, and then checked."""

    def __init__(self) -> None:
        self._lines = ["def read(data, at):"]
        self.names: dict[str, Any] = {
            "StructError": struct.error,
            "DecodeError": DecodeError,
            "truncated": _truncated,
            "invalid_value": _invalid_value,
            "not_bool": _not_bool,
            "not_utf8": _not_utf8,
        }
        self._row: list[tuple[str, str]] = []
        self._checks: list[str] = []

    def field(self, name: str, hint: Any) -> None:
        spec = scalar(hint)
        if spec is not None:
            self.scalar(f"{name}_", spec)
            return
        self._flush()
        at = len(self.names)
        self.names[f"read{at}"] = reader(hint)
        self._lines.append(f" {name}_, at = read{at}(data, at)")

    def scalar(self, value: str, spec: Scalar) -> None:
        """Read a simple value into the local variable `value`."""
        self._row.append((spec.letter, value))
        at = len(self.names)
        if spec.kind is bool:
            self._checks += [f" if {value} > 1: raise not_bool({value})", f" {value} = {value} == 1"]
        elif spec.kind in (bytes, str):
            self._flush()
            self._lines += [
                f" stop = at + {value}",
                f" if stop > len(data): raise truncated(data, at, {value})",
                f" {value} = data[at:stop]",
                " at = stop",
            ]
            if spec.kind is str:
                self._lines += [
                    f" try: {value} = {value}.decode()",
                    " except UnicodeDecodeError as error: raise not_utf8(error) from error",
                ]
        elif spec.kind is not None:
            self.names[f"known{at}"] = {member.value: member for member in spec.kind}  # type: ignore[attr-defined]
            self._checks += [
                f" if {value} not in known{at}: raise invalid_value({spec.name!r}, {value})",
                f" {value} = known{at}[{value}]",
            ]
        if spec.check is not None:
            self.names[f"check{at}"] = spec.check
            self._checks.append(f" if not check{at}({value}): raise invalid_value({spec.name!r}, {value})")

    def build(self, result: str) -> Any:
        self._flush()
        return compile_function("read", [*self._lines, f" return {result}, at"], self.names)

    def _flush(self) -> None:
        if self._row:
            row, at = struct.Struct(">" + "".join(letter for letter, _ in self._row)), len(self.names)
            self.names[f"unpack{at}"] = row.unpack_from
            self._lines += [
                f" try: {', '.join(value for _, value in self._row)}, = unpack{at}(data, at)",
                f" except StructError: raise truncated(data, at, {row.size}) from None",
                f" at += {row.size}",
            ]
        self._lines += self._checks
        self._row, self._checks = [], []


def _truncated(data: bytes, at: int, count: int) -> DecodeError:
    return DecodeError(f"truncated data: the value at offset {at} has only {len(data) - at} of {count} bytes")


def _invalid_value(name: str, value: Any) -> DecodeError:
    if isinstance(value, bytes | str) and len(value) > _SHOWN_CHARACTERS_MAX:
        return DecodeError(f"{value[:_SHOWN_CHARACTERS_MAX]!r}… of length {len(value)} is not a valid {name}")
    return DecodeError(f"{value!r} is not a valid {name}")


def _not_bool(byte: int) -> DecodeError:
    return DecodeError(f"a boolean must be 0 or 1, not {byte}")


def _not_utf8(error: UnicodeDecodeError) -> DecodeError:
    return DecodeError(f"text is not UTF-8: {error}")
