"""A bounded cache for values of the state and pages of its tree.

Only blocks of this replica change the state, so cached values stay valid until a block writes them.
"""

from collections.abc import Iterator
from itertools import chain, islice

from node.base.ports import StateReader, Writes
from node.base.top_levels import TopLevels

PAGES_KEPT_MAX = 512
VALUES_KEPT_MAX = 2_048
VALUE_BYTES_KEPT_MAX = 4_096
"""Longer values are cached for one step only."""
SCANS_KEPT_MAX = 64
PAIRS_KEPT_MAX = 4
"""Cache scans with at most this many results. Most scans, as for pending changes of members, find nothing."""

_SEPARATOR = b"/"


class StateCache:
    """A `StateReader` that caches another one.

    Call `forget` at the start of every step, and `committed` or `replaced` when the state has changed.
    """

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._values: dict[bytes, bytes | None] = {}
        self._long: list[bytes] = []
        self._pages: dict[int, bytes | None] = {}
        self._scans: dict[bytes, tuple[tuple[bytes, bytes], ...]] = {}

    def forget(self) -> None:
        """Enforce the limits of the cache."""
        for key in self._long:
            self._values.pop(key, None)
        self._long.clear()
        if len(self._values) > VALUES_KEPT_MAX:
            self._values.clear()
        if len(self._pages) > PAGES_KEPT_MAX:
            self._pages.clear()

    def committed(self, writes: Writes) -> None:
        """Update the cache after a block was committed."""
        for key, value in writes.state:
            # The next block usually reads what this one wrote.
            if key in self._values:
                self._keep(key, value)
            if self._scans:
                self._drop_scans(key)
        self._pages.update((number, page) for number, page in writes.pages if number in self._pages)

    def replaced(self) -> None:
        """Clear the cache after the whole state was replaced."""
        self._values.clear()
        self._long.clear()
        self._pages.clear()
        self._scans.clear()

    def get(self, key: bytes) -> bytes | None:
        """The value at `key`."""
        try:
            return self._values[key]
        except KeyError:
            value = self._state.get(key)
            self._keep(key, value)
            return value

    def _keep(self, key: bytes, value: bytes | None) -> None:
        self._values[key] = value
        if value is not None and len(value) > VALUE_BYTES_KEPT_MAX:
            self._long.append(key)

    def scan(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Keys with this prefix and their values, ascending by key."""
        cached = self._scans.get(prefix)
        if cached is not None:
            return iter(cached)
        pairs = self._state.scan(prefix)
        first = tuple(islice(pairs, PAIRS_KEPT_MAX + 1))
        is_short = len(first) <= PAIRS_KEPT_MAX and all(len(value) <= VALUE_BYTES_KEPT_MAX for _, value in first)
        if not is_short or not prefix.endswith(_SEPARATOR):
            return chain(first, pairs)
        if len(self._scans) >= SCANS_KEPT_MAX:
            self._scans.clear()
        self._scans[prefix] = first
        return iter(first)

    def _drop_scans(self, key: bytes) -> None:
        """Drop the scans of all prefixes of a key that was written."""
        end = key.find(_SEPARATOR)
        while end >= 0:
            self._scans.pop(key[: end + 1], None)
            end = key.find(_SEPARATOR, end + 1)

    @property
    def revision(self) -> object:
        """Changes whenever the state does."""
        return self._state.revision

    @property
    def top_levels(self) -> TopLevels:
        """The upper levels of the state's tree."""
        return self._state.top_levels

    def page(self, number: int) -> bytes | None:
        """One page of the lower levels of the state's tree."""
        try:
            return self._pages[number]
        except KeyError:
            page = self._pages[number] = self._state.page(number)
            return page
