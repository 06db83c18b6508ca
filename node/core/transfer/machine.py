"""The state machine of a download, which requests runs of missing chunks from several sources.

Rules:

- Each chunk is verified on arrival, so a malicious source can only waste time.
- A source that sends corrupt data over a direct link is never asked again.
- A source whose response is interrupted is retried with exponential backoff. Its missing chunks go to the next source.
- Requests are short, so that faster sources deliver more.
- With `one_by_one`, a source is asked only when the previous ones have failed.
"""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import assert_never

from node.base.types import Instant, OrgId, Tick

RUN_CHUNKS_MAX = 8
"""The maximum number of chunks in one request."""
REQUESTS_PER_SOURCE_MAX = 4
"""The maximum number of open requests per source. Pipelining keeps its link busy between responses."""
BACKOFF_FIRST_MS = 200
BACKOFF_MAX_MS = 10_000
"""The backoff after an interrupted response. It doubles each time that the source delivers nothing."""
SERIAL_BACKOFF_MAX_MS = 500
"""The maximum backoff with `one_by_one`. Such data is often still being computed, and other members are waiting."""


@dataclass(frozen=True, slots=True)
class ChunkSource:
    """A member that may have the chunks."""

    org: OrgId
    via: OrgId | None = None
    """The relay, or None for a direct link."""


@dataclass(frozen=True, slots=True)
class SourcesChanged:
    """The available sources, best first. Sent on every change."""

    sources: tuple[ChunkSource, ...]


@dataclass(frozen=True, slots=True)
class ChunkReceived:
    """A chunk of this request is valid and stored."""

    ask: int
    index: int


@dataclass(frozen=True, slots=True)
class RequestEnded:
    """A response completed or was interrupted. `fault` is empty on success."""

    ask: int
    fault: str = ""
    is_corrupt: bool = False
    """Whether the source sent corrupt data."""


Input = SourcesChanged | ChunkReceived | RequestEnded | Tick


@dataclass(frozen=True, slots=True)
class AskChunks:
    """Request the chunks [start, stop). The caller reports a `ChunkReceived` for each, then one `RequestEnded`."""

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
    """This source sent corrupt data and will not be asked again."""

    source: ChunkSource
    reason: str


@dataclass(frozen=True, slots=True)
class AllReceived:
    """All chunks are stored."""


Effect = AskChunks | StopRequest | DropSource | AllReceived


@dataclass(slots=True)
class _OpenRequest:
    source: ChunkSource
    next: int
    """The next chunk to arrive."""
    stop: int
    has_delivered: bool = False


@dataclass(slots=True)
class _Backoff:
    until_ms: int
    ms: int


class Transfer:
    """One download."""

    def __init__(self, missing: Iterable[int], *, one_by_one: bool = False) -> None:
        """`missing` are the chunks to download, ascending. With `one_by_one`, only one source is asked at a time."""
        self._one_by_one = one_by_one
        self._missing = deque(_runs(missing))
        self._sources: tuple[ChunkSource, ...] = ()
        self._open: dict[int, _OpenRequest] = {}
        self._last_request_id = 0
        self._backoffs: dict[ChunkSource, _Backoff] = {}
        self._malicious: set[OrgId] = set()
        self._is_finished = False
        self._wake_at: int | None = None

    @property
    def wake_at(self) -> int | None:
        """When the next `Tick` is due, in `mono_ms`; None if none is needed."""
        return self._wake_at

    @property
    def sources(self) -> tuple[ChunkSource, ...]:
        """The sources with open requests."""
        sources = {request.source for request in self._open.values()}
        return tuple(sorted(sources, key=lambda source: (source.org, source.via or "")))

    @property
    def have_all_failed(self) -> bool:
        """Whether the last request to every source was refused or interrupted."""
        return all(source in self._backoffs or source.org in self._malicious for source in self._sources)

    @property
    def corrupt_sources(self) -> frozenset[OrgId]:
        """The members that sent corrupt data."""
        return frozenset(self._malicious)

    def step(self, input: Input, *, now: Instant) -> list[Effect]:
        """Process one input. The caller performs the effects in order."""
        effects: list[Effect] = []
        match input:
            case SourcesChanged(sources):
                effects += self._set_sources(sources)
            case ChunkReceived(ask, index):
                self._on_chunk(ask, index)
            case RequestEnded(ask, fault, is_corrupt):
                effects += self._on_request_ended(ask, fault, is_corrupt, now)
            case Tick():
                pass
            case _:
                assert_never(input)
        effects += self._next(now)
        self._wake_at = self._next_retry(now) if self._missing else None
        return effects

    def _next_retry(self, now: Instant) -> int | None:
        """When the earliest backoff expires."""
        deadlines = (
            backoff.until_ms for source, backoff in self._backoffs.items() if source.org not in self._malicious
        )
        return min((until_ms for until_ms in deadlines if until_ms > now.mono_ms), default=None)

    def _set_sources(self, sources: tuple[ChunkSource, ...]) -> list[Effect]:
        self._sources = sources
        gone = [ask for ask, request in self._open.items() if request.source not in sources]
        for ask in gone:
            self._requeue(self._open.pop(ask))
        self._backoffs = {source: backoff for source, backoff in self._backoffs.items() if source in sources}
        return [StopRequest(ask) for ask in gone]

    def _on_chunk(self, ask: int, index: int) -> None:
        request = self._open.get(ask)
        if request is None:
            # Its source is gone, so the chunk is requested again and overwritten.
            return
        assert index == request.next < request.stop, "chunks arrive in the requested order"
        request.next += 1
        request.has_delivered = True

    def _on_request_ended(self, ask: int, fault: str, is_corrupt: bool, now: Instant) -> list[Effect]:
        request = self._open.pop(ask, None)
        if request is None:
            return []
        self._requeue(request)
        source = request.source
        # Corrupt data that came through a relay doesn't prove that the source is at fault.
        if is_corrupt and source.via is None:
            self._malicious.add(source.org)
            others = [other for other, pending in self._open.items() if pending.source.org == source.org]
            for other in others:
                self._requeue(self._open.pop(other))
            return [DropSource(source, fault), *(StopRequest(other) for other in others)]
        if fault or is_corrupt or request.next < request.stop:
            previous, max_ms = self._backoffs.get(source), SERIAL_BACKOFF_MAX_MS if self._one_by_one else BACKOFF_MAX_MS
            ms = BACKOFF_FIRST_MS if request.has_delivered or previous is None else min(2 * previous.ms, max_ms)
            self._backoffs[source] = _Backoff(now.mono_ms + ms, ms)
        else:
            self._backoffs.pop(source, None)
        return []

    def _requeue(self, request: _OpenRequest) -> None:
        if request.next < request.stop:
            self._missing.appendleft((request.next, request.stop))

    def _next(self, now: Instant) -> list[Effect]:
        """Request the next missing chunks from every free source."""
        if not self._missing and not self._open and not self._is_finished:
            self._is_finished = True
            return [AllReceived()]
        effects: list[Effect] = []
        if self._one_by_one:
            free = [source for source in self._sources if self._is_free(source, 0, now)]
            # Pick the source that has waited longest. Otherwise the first few could take every turn by refusing slowly.
            free.sort(key=lambda source: self._backoffs[source].until_ms if source in self._backoffs else 0)
            return [self._ask(free[0])] if free and self._missing and not self._open else []
        # Every source gets one request before any gets a second.
        for count in range(REQUESTS_PER_SOURCE_MAX):
            for source in self._sources:
                if self._missing and self._is_free(source, count, now):
                    effects.append(self._ask(source))
        return effects

    def _is_free(self, source: ChunkSource, count: int, now: Instant) -> bool:
        backoff = self._backoffs.get(source)
        if source.org in self._malicious or (backoff is not None and backoff.until_ms > now.mono_ms):
            return False
        return sum(request.source == source for request in self._open.values()) <= count

    def _ask(self, source: ChunkSource) -> AskChunks:
        start, stop = self._missing.popleft()
        # Divide the last chunks among all sources, so that the end does not depend on a slow one.
        honest = sum(other.org not in self._malicious for other in self._sources)
        left = stop - start + sum(end - begin for begin, end in self._missing)
        size = min(RUN_CHUNKS_MAX, -(-left // honest))
        if stop - start > size and not self._one_by_one:
            self._missing.appendleft((start + size, stop))
            stop = start + size
        self._last_request_id += 1
        self._open[self._last_request_id] = _OpenRequest(source, start, stop)
        return AskChunks(self._last_request_id, source, start, stop)


def _runs(missing: Iterable[int]) -> list[tuple[int, int]]:
    runs: list[tuple[int, int]] = []
    for index in missing:
        if runs and runs[-1][1] == index:
            runs[-1] = (runs[-1][0], index + 1)
        else:
            runs.append((index, index + 1))
    return runs
