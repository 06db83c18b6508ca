"""Generates an encoder function for a type hint.

It generates Python source, as `dataclasses` does: adjacent fields of fixed size are packed by one `struct` call, which
is several times faster than a call for each field.
"""

import struct
from collections.abc import Callable
from functools import cache
from typing import Any

from node.base.codec.hints import (
    U32,
    VERSION_MARK,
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

Writer = Callable[[Any, list[bytes]], None]


@cache
def writer(hint: Any) -> Writer:
    """A function that appends the encoding of a value to a list of parts. It raises `ValueError` for invalid values."""
    if (inner := optional(hint)) is not None:
        return _optional_writer(writer(inner))
    if arms := union(hint):
        return _union_writer(arms)
    if (entry := item(hint)) is not None:
        return _tuple_writer(writer(entry))
    if (name := version_field(hint)) is not None:
        return _versioned_writer(name, original_version(hint), writer(version_hint(hint)), _plain_writer(hint))
    return _plain_writer(hint)


def _versioned_writer(name: str, original: int | None, write_version: Writer, inner: Writer) -> Writer:
    def write_versioned(value: Any, out: list[bytes]) -> None:
        if (version := getattr(value, name)) != original:
            out.append(VERSION_MARK)
            write_version(version, out)
        inner(value, out)

    return write_versioned


def _optional_writer(inner: Writer) -> Writer:
    def write_optional(value: Any, out: list[bytes]) -> None:
        if value is None:
            out.append(b"\x00")
        else:
            out.append(b"\x01")
            inner(value, out)

    return write_optional


def _union_writer(arms: tuple[Any, ...]) -> Writer:
    index = {arm: (bytes((at,)), writer(arm)) for at, arm in enumerate(arms)}

    def write_union(value: Any, out: list[bytes]) -> None:
        tag, write = index[type(value)]
        out.append(tag)
        write(value, out)

    return write_union


def _tuple_writer(entry: Writer) -> Writer:
    def write_tuple(value: tuple[Any, ...], out: list[bytes]) -> None:
        out.append(U32.pack(len(value)))
        for element in value:
            entry(element, out)

    return write_tuple


def _plain_writer(hint: Any) -> Writer:
    """A writer for a dataclass or a simple type."""
    source = _Source()
    spec = scalar(hint)
    if spec is not None:
        source.scalar("value", "value_", spec)
    else:
        for name, field_hint in fields(hint):
            source.field(name, field_hint)
    write: Writer = source.build()
    if not has_cached_encoding(hint):
        return write

    def write_cached(value: Any, out: list[bytes]) -> None:
        cached = value.__dict__.get("encoded")
        if cached is None:
            write(value, out)
        else:
            out.append(cached)

    return write_cached


class _Source:
    """Builds the source of a writer. Adjacent fields of fixed size are packed by one `struct` call."""

    def __init__(self) -> None:
        self._lines = ["def write(value, out):"]
        self._names: dict[str, Any] = {
            "StructError": struct.error,
            "invalid_value": _invalid_value,
            "wrong_size": _wrong_size,
        }
        self._row: list[tuple[str, str]] = []

    def field(self, name: str, hint: Any) -> None:
        at = len(self._names)
        spec = scalar(hint)
        if spec is None:
            self._flush()
            self._names[f"write{at}"] = writer(hint)
            self._lines.append(f" write{at}(value.{name}, out)")
            return
        self.scalar(f"value.{name}", f"{name}_", spec)

    def scalar(self, expression: str, value: str, spec: Scalar) -> None:
        """Write the expression's result, a simple value, by way of the local variable `value`."""
        at, lines = len(self._names), self._lines
        lines.append(f" {value} = {expression}")
        if spec.check is not None:
            self._names[f"check{at}"] = spec.check
            lines.append(f" if not check{at}({value}): raise invalid_value({spec.name!r}, {value})")
        if spec.size is not None:
            lines.append(f" if len({value}) != {spec.size}: raise wrong_size({spec.name!r}, {spec.size}, {value})")
        elif spec.kind in (bytes, str):
            if spec.kind is str:
                lines.append(f" {value} = {value}.encode()")
            self._row.append(("I", f"len({value})"))
            self._flush()
            self._lines.append(f" out.append({value})")
            return
        elif spec.kind is bool:
            lines.append(f" {value} = 1 if {value} else 0")
        elif spec.kind is not None:
            self._names[f"kind{at}"] = spec.kind
            lines.append(f" {value} = kind{at}({value}).value")
        self._row.append((spec.letter, value))

    def build(self) -> Any:
        self._flush()
        self._lines.append(" return None")
        return compile_function("write", self._lines, self._names)

    def _flush(self) -> None:
        if not self._row:
            return
        at, values = len(self._names), ", ".join(value for _, value in self._row)
        self._names[f"pack{at}"] = struct.Struct(">" + "".join(letter for letter, _ in self._row)).pack
        self._lines += [
            " try:",
            f"  out.append(pack{at}({values}))",
            " except StructError as error:",
            f"  raise invalid_value('64-bit integer', ({values},)) from error",
        ]
        self._row = []


def _invalid_value(name: str, value: Any) -> ValueError:
    return ValueError(f"{value!r} is not a valid {name}")


def _wrong_size(name: str, size: int, value: Any) -> ValueError:
    return ValueError(f"{name} must have {size} bytes, not {len(value)}")
