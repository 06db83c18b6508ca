"""The state machine of a download: requests missing chunks from several sources, a few consecutive ones at a time.

Where the sources are asked one by one, the next one gets its turn when those before it bring nothing.

Each chunk is verified when it arrives, so a malicious source can only waste time. A source that sends false data is not
asked again. One whose answer breaks off is asked again later, and the next source is asked for the missing chunks.
Requests are short, so that faster sources deliver more.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import assert_never

from node.base.types import Instant, OrgId, Tick

RUN_CHUNKS_MAX = 8
"""Chunks in one request."""
ASKS_PER_SOURCE_MAX = 4
"""Open requests to one source. More than one keeps its link busy between answers."""
REST_FIRST_MS = 200
REST_MAX_MS = 10_000
"""Pause after an answer broke off. It doubles each time that the source delivered nothing."""
REST_IN_TURN_MAX_MS = 500
"""The longest pause where sources are asked one by one. Such a piece is often being made, and others wait for it."""


@dataclass(frozen=True, slots=True)
class ChunkSource:
    """A member that may have the chunks."""

    org: OrgId
    via: OrgId | None = None
    """The member that relays the answer; None for a direct link."""


@dataclass(frozen=True, slots=True)
class SourcesChanged:
    """The sources that can be asked now, best first; given at every change."""

    sources: tuple[ChunkSource, ...]


@dataclass(frozen=True, slots=True)
class ChunkReceived:
    """A chunk of this request is valid and stored."""

    ask: int
    index: int


@dataclass(frozen=True, slots=True)
class RequestEnded:
    """The answer to this request is complete or broke off; `fault` is empty if nothing was wrong."""

    ask: int
    fault: str = ""
    is_lie: bool = False
    """Whether the source sent false data."""


Input = SourcesChanged | ChunkReceived | RequestEnded | Tick


@dataclass(frozen=True, slots=True)
class AskChunks:
    """Ask the source for the chunks [start, stop); answered by `ChunkReceived` for each and one `RequestEnded`."""

    ask: int
    source: ChunkSource
    start: int
    stop: int


@dataclass(frozen=True, slots=True)
class StopRequest:
    """Cancel this request, because its source can no longer be used. No `RequestEnded` follows."""

    ask: int


@dataclass(frozen=True, slots=True)
class DropSource:
    """This source sent false data and is not asked again."""

    source: ChunkSource
    reason: str


@dataclass(frozen=True, slots=True)
class AllReceived:
    """All chunks are stored."""


Effect = AskChunks | StopRequest | DropSource | AllReceived


@dataclass(slots=True)
class _Asked:
    source: ChunkSource
    next: int
    """The next chunk to arrive."""
    stop: int
    brought: bool = False


@dataclass(slots=True)
class _Rest:
    until_ms: int
    ms: int


class Transfer:
    """One download."""

    def __init__(self, missing: Iterable[int], *, one_by_one: bool = False) -> None:
        """`missing` are the chunks to download, ascending. With `one_by_one`, only one source is asked at a time."""
        self._one_by_one = one_by_one
        self._missing = deque(_runs(missing))
        self._sources: tuple[ChunkSource, ...] = ()
        self._asked: dict[int, _Asked] = {}
        self._last_ask = 0
        self._rests: dict[ChunkSource, _Rest] = {}
        self._liars: set[OrgId] = set()
        self._is_finished = False
        self._wake_at: int | None = None

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        return self._wake_at

    @property
    def sources(self) -> tuple[ChunkSource, ...]:
        """The sources with open requests."""
        asked = {asked.source for asked in self._asked.values()}
        return tuple(sorted(asked, key=lambda source: (source.org, source.via or "")))

    @property
    def have_all_failed(self) -> bool:
        """Whether the last answer of every source was a refusal or broke off."""
        return all(source in self._rests or source.org in self._liars for source in self._sources)

    @property
    def liars(self) -> frozenset[OrgId]:
        """Members that sent false data."""
        return frozenset(self._liars)

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        effects: list[Effect] = []
        match input:
            case SourcesChanged(sources):
                effects += self._set_sources(sources)
            case ChunkReceived(ask, index):
                self._came(ask, index)
            case RequestEnded(ask, fault, is_lie):
                effects += self._ended(ask, fault, is_lie, now)
            case Tick():
                pass
            case _:
                assert_never(input)
        effects += self._next(now)
        self._wake_at = self._next_rested(now) if self._missing else None
        return effects

    def _next_rested(self, now: Instant) -> int | None:
        """When the first paused source may be asked again."""
        resting = (rest.until_ms for source, rest in self._rests.items() if source.org not in self._liars)
        return min((until_ms for until_ms in resting if until_ms > now.mono_ms), default=None)

    def _set_sources(self, sources: tuple[ChunkSource, ...]) -> list[Effect]:
        self._sources = sources
        gone = [ask for ask, asked in self._asked.items() if asked.source not in sources]
        for ask in gone:
            self._take_back(self._asked.pop(ask))
        self._rests = {source: rest for source, rest in self._rests.items() if source in sources}
        return [StopRequest(ask) for ask in gone]

    def _came(self, ask: int, index: int) -> None:
        asked = self._asked.get(ask)
        if asked is None:
            # Its source is gone, so the chunk is requested again and overwritten.
            return
        assert index == asked.next < asked.stop, "chunks come in the order in which they were asked for"
        asked.next += 1
        asked.brought = True

    def _ended(self, ask: int, fault: str, is_lie: bool, now: Instant) -> list[Effect]:
        asked = self._asked.pop(ask, None)
        if asked is None:
            return []
        self._take_back(asked)
        source = asked.source
        # False data that came over a relay does not prove a fault of the source.
        if is_lie and source.via is None:
            self._liars.add(source.org)
            others = [other for other, known in self._asked.items() if known.source.org == source.org]
            for other in others:
                self._take_back(self._asked.pop(other))
            return [DropSource(source, fault), *(StopRequest(other) for other in others)]
        if fault or is_lie or asked.next < asked.stop:
            known, most_ms = self._rests.get(source), REST_IN_TURN_MAX_MS if self._one_by_one else REST_MAX_MS
            ms = REST_FIRST_MS if asked.brought or known is None else min(2 * known.ms, most_ms)
            self._rests[source] = _Rest(now.mono_ms + ms, ms)
        else:
            self._rests.pop(source, None)
        return []

    def _take_back(self, asked: _Asked) -> None:
        if asked.next < asked.stop:
            self._missing.appendleft((asked.next, asked.stop))

    def _next(self, now: Instant) -> list[Effect]:
        """Request the next missing chunks from every free source."""
        if not self._missing and not self._asked and not self._is_finished:
            self._is_finished = True
            return [AllReceived()]
        effects: list[Effect] = []
        if self._one_by_one:
            free = [source for source in self._sources if self._is_free(source, 0, now)]
            # Who has waited longest is next. Otherwise the first few, refusing slowly, would take all turns.
            free.sort(key=lambda source: self._rests[source].until_ms if source in self._rests else 0)
            return [self._ask(free[0])] if free and self._missing and not self._asked else []
        # Every source gets one request before any gets a second.
        for count in range(ASKS_PER_SOURCE_MAX):
            for source in self._sources:
                if self._missing and self._is_free(source, count, now):
                    effects.append(self._ask(source))
        return effects

    def _is_free(self, source: ChunkSource, count: int, now: Instant) -> bool:
        rest = self._rests.get(source)
        if source.org in self._liars or (rest is not None and rest.until_ms > now.mono_ms):
            return False
        return sum(asked.source == source for asked in self._asked.values()) <= count

    def _ask(self, source: ChunkSource) -> AskChunks:
        start, stop = self._missing.popleft()
        # Divide the last chunks among all sources, so that the end does not depend on a slow one.
        honest = sum(other.org not in self._liars for other in self._sources)
        left = stop - start + sum(end - begin for begin, end in self._missing)
        size = min(RUN_CHUNKS_MAX, -(-left // honest))
        if stop - start > size and not self._one_by_one:
            self._missing.appendleft((start + size, stop))
            stop = start + size
        self._last_ask += 1
        self._asked[self._last_ask] = _Asked(source, start, stop)
        return AskChunks(self._last_ask, source, start, stop)


def _runs(missing: Iterable[int]) -> list[tuple[int, int]]:
    runs: list[tuple[int, int]] = []
    for index in missing:
        if runs and runs[-1][1] == index:
            runs[-1] = (runs[-1][0], index + 1)
        else:
            runs.append((index, index + 1))
    return runs
