"""Reads a large JSON document from a peer one value at a time, in bounded memory.

Parsed JSON takes up to fifty times the memory of its text, and the parser holds the interpreter lock until it is done.
So only values of a limited size are parsed, reading stops at the first error, and the elements of a long array stay
text until they are used. Parsed JSON has no cycles, so the garbage collector is paused meanwhile.
All functions raise `ValueError`.
"""

import json
import re
from array import array
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, overload

from node.base.collector import gc_paused
from node.base.documents import read_json

DENSE_BYTES_MAX: Final = 2 << 20
"""A value of this size is always parsed."""
SPARSE_BYTES_MAX: Final = 16 << 20
SPARSE_ELEMENTS_MAX: Final = 500_000
"""A value above `DENSE_BYTES_MAX` is parsed only if it has at most this many elements."""
BLOCK_BYTES: Final = 1 << 16


_SPACE: Final = re.compile(r"[ \t\n\r]{0,4096}")
_SKIPPER: Final = json.JSONDecoder(object_pairs_hook=len)
"""Finds where a value ends; it discards objects as it goes."""
_NUMBER_TAIL_MAX: Final = 2
"""A number that is cut after `1e+` parses as `1`, with this many characters left."""


class JsonArray[T](Sequence[T]):
    """A validated array whose elements are parsed each time they are used."""

    def __init__(self, content: bytes, bounds: array[int], convert: Callable[[Any], T]) -> None:
        """`bounds` are the offsets of the opening bracket, and of the comma or bracket after each element."""
        self._content = content
        self._bounds = bounds
        self._convert = convert

    @property
    def text(self) -> memoryview:
        """The array as JSON."""
        return memoryview(self._content)[self._bounds[0] : self._bounds[-1] + 1] if len(self) else memoryview(b"[]")

    def size_of(self, start: int, count: int) -> int:
        """The length of these elements' text, in bytes."""
        return self._bounds[start + count] - self._bounds[start]

    def __len__(self) -> int:
        return len(self._bounds) - 1

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> list[T]: ...
    def __getitem__(self, index: int | slice) -> T | list[T]:
        chosen = range(len(self))[index]
        if isinstance(chosen, range):
            return [self[position] for position in chosen]
        return self._convert(self.parse(chosen, chosen + 1)[0])

    def __iter__(self) -> Iterator[T]:
        start = 0
        for stop in range(1, len(self) + 1):
            if stop == len(self) or self.size_of(start, stop - start) >= BLOCK_BYTES:
                yield from map(self._convert, self.parse(start, stop))
                start = stop

    def __eq__(self, other: object) -> bool:
        return isinstance(other, list | JsonArray) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]

    @gc_paused()
    def parse(self, start: int, stop: int) -> list[Any]:
        """These elements as plain JSON values."""
        values: list[Any] = read_json(b"[%s]" % self._content[self._bounds[start] + 1 : self._bounds[stop]])
        return values


class JsonReader:
    """A cursor in a UTF-8 document."""

    def __init__(self, content: bytes) -> None:
        self._content = content
        self._at = 0
        self._window = ""
        """A part of the content, decoded as Latin-1 so that its offsets are those of the bytes."""
        self._window_at = 0

    def keys(self) -> Iterator[str]:
        """The keys of the object that is the whole document. The caller reads each value before the next key."""
        self._expect("{")
        seen: set[str] = set()
        while not self._accept("}"):
            if seen:
                self._expect(",")
            if self._peek() != '"':
                raise ValueError(f"expected a key at byte {self._at}")
            key = self.value()
            if key in seen:
                raise ValueError(f"duplicate key in a JSON object, before byte {self._at}")
            seen.add(key)
            self._expect(":")
            yield key
        if self._peek():
            raise ValueError(f"unexpected text at byte {self._at}")

    @gc_paused()
    def value(self) -> Any:
        """Parse the next value."""
        start = self._at
        self._skip_value()
        return read_json(b"[%s]" % self._content[start : self._at])[0]

    def is_at_array(self) -> bool:
        """Whether the next value is an array."""
        return self._peek() == "["

    @gc_paused()
    def array[T](self, count_max: int, convert: Callable[[Any], T]) -> JsonArray[T]:
        """Validate the next value as an array. `convert` raises `ValueError` for an invalid element."""
        self._expect("[")
        bounds, checked = array("Q", [self._at - 1]), 0
        elements = JsonArray(self._content, bounds, convert)
        is_open = not self._accept("]")
        while is_open:
            if len(elements) == count_max:
                raise ValueError(f"an array has more than {count_max} elements")
            self._skip_value()
            is_open = self._expect(",]") == ","
            bounds.append(self._at - 1)
            if not is_open or self._at - bounds[checked] >= BLOCK_BYTES:
                deque(map(convert, elements.parse(checked, len(elements))), maxlen=0)
                checked = len(elements)
        return elements

    def _peek(self) -> str:
        """The next character after white space; empty at the end."""
        if self._at + BLOCK_BYTES // 2 > self._window_at + len(self._window) < len(self._content):
            self._load(self._at + BLOCK_BYTES)
        space = _SPACE.match(self._window, self._at - self._window_at)
        assert space is not None, "the pattern matches the empty string"
        self._at = self._window_at + space.end()
        return self._window[space.end() : space.end() + 1]

    def _accept(self, character: str) -> bool:
        is_next = self._peek() == character
        self._at += is_next
        return is_next

    def _expect(self, characters: str) -> str:
        character = self._peek()
        if not character or character not in characters:
            raise ValueError(f"expected {' or '.join(map(repr, characters))} at byte {self._at}")
        self._at += 1
        return character

    def _load(self, end: int) -> None:
        self._window, self._window_at = self._content[self._at : end].decode("latin-1"), self._at

    def _skip_value(self) -> None:
        """Move past the next value, and widen the window until it holds all of it."""
        self._peek()
        while True:
            window_end = self._window_at + len(self._window)
            is_last = window_end == len(self._content)
            try:
                end = self._window_at + _SKIPPER.raw_decode(self._window, self._at - self._window_at)[1]
            except RecursionError:
                raise ValueError(f"the value at byte {self._at} is nested too deeply") from None
            except json.JSONDecodeError as error:
                if is_last:
                    raise ValueError(f"invalid JSON at byte {self._window_at + error.pos}: {error.msg}") from None
            else:
                if is_last or end + _NUMBER_TAIL_MAX < window_end:
                    self._at = end
                    return
            wider_end = self._wider(window_end)
            if wider_end <= window_end:
                raise ValueError(f"the value at byte {self._at} is invalid, or too large")
            self._load(wider_end)

    def _wider(self, window_end: int) -> int:
        """The end of a window that starts at the cursor: four times as far, if the limits allow it."""
        wanted = self._at + min(SPARSE_BYTES_MAX, max(BLOCK_BYTES, 4 * (window_end - self._at)))
        end, elements = self._at, 0
        while end < wanted:
            elements += sum(self._content.count(mark, end, end + BLOCK_BYTES) for mark in b",[{")
            if elements > SPARSE_ELEMENTS_MAX and end - self._at >= DENSE_BYTES_MAX:
                break
            end += BLOCK_BYTES
        return end
