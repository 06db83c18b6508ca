"""Downloads data from other members, from several at once or from one at a time.

Each chunk is verified on arrival, and any source can resume at the first missing chunk. Members without a direct link
are reached through relays, with end-to-end encryption.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Protocol, cast

from node.base.byte_progress import ByteProgress
from node.base.codec import encode
from node.base.crypto import SealError, open_sealed_with_any
from node.base.ports import BadChunk, Clock, LinkError, PeerRefused, Transport
from node.base.types import OrgId, Tick
from node.core.transfer import (
    PROGRESS_BYTES,
    AllReceived,
    AskChunks,
    ChunkReceived,
    ChunkSource,
    DropSource,
    Input,
    RequestEnded,
    SourcesChanged,
    Speeds,
    StopRequest,
    Transfer,
    TransferProgress,
)
from node.core.transfer import Effect as TransferEffect
from node.engine.exchange.bandwidth import Shaper
from node.engine.exchange.reading import TooSlow, read_with_timeout
from node.engine.exchange.requests import EARLY_WAIT_MS, PIECE_BYTES, Ask, ask_for, relay_info

IDLE_MS = 10_000
"""A request is abandoned if less than 64 KiB arrive in this time."""
POLL_S = 1.0
"""How often the list of available sources is updated."""
DETOUR_MS = 30_000
"""A linked member that delivered nothing is also asked through relays for this long."""
RELAYS_MAX = 2
"""The number of relays to try for each member without a direct link."""
EARLY_PER_PEER_MAX = 3
"""The maximum number of early requests per peer. A new one cancels the oldest, to free the link's request slots."""
REPORTS_PER_DEADLINE = 4

OnFault = Callable[[OrgId, str], None]
Messages = AsyncGenerator[bytes | memoryview]


class CorruptSources(Exception):
    """Every source sent corrupt data."""


class Piece(Protocol):
    """Data that is fetched in numbered chunks, each verified on arrival."""

    @property
    def missing(self) -> Sequence[int]:
        """The chunks to fetch, ascending."""
        ...

    def request(self, start: int, stop: int) -> Any:
        """The request for the chunks [start, stop)."""
        ...

    async def take(self, index: int, message: bytes | memoryview) -> bool:
        """Verify and store the next message of a chunk. Returns whether the chunk is complete.

        Large chunks arrive in messages of `PIECE_BYTES`; the last may be shorter. Raises `BadChunk`, `OSError`.
        """
        ...


@dataclass(frozen=True, slots=True)
class Watch:
    """Progress callbacks of a search."""

    arrived: Callable[[OrgId], None] = lambda source: None
    """Called when data arrives from this member."""
    waiting: Callable[[str], None] = lambda detail: None
    """Called periodically while nothing arrives, until the piece is reported as unobtainable."""
    unobtainable: Callable[[str], None] = lambda reason: None
    """Called once when no source has delivered in time. The search continues."""
    progress: ByteProgress = field(default_factory=ByteProgress)
    """Counts the verified bytes."""


@dataclass(slots=True)
class Search:
    """A piece that is being fetched."""

    piece: Piece
    holders: Callable[[], Sequence[OrgId]]
    """The members that have it."""
    one_by_one: bool = False
    """Whether to ask the next holder only when the previous ones have failed."""
    deadline_ms: int = IDLE_MS
    refused_ms: int | None = None
    """How long all sources may refuse before the piece is unobtainable. Defaults to `deadline_ms`."""
    watch: Watch = Watch()
    sources: tuple[ChunkSource, ...] = ()
    """The sources with open requests."""
    fault: str = ""
    """The most recent error from any source."""


class Fetcher:
    """The client side of one member's exchange."""

    def __init__(
        self,
        org: OrgId,
        transport: Transport,
        clock: Clock,
        data_private_keys: Callable[[], Sequence[bytes]],
        on_fault: OnFault,
        shaper: Shaper | None = None,
    ) -> None:
        """`data_private_keys` decrypt relayed responses. `on_fault` is called for peers that send corrupt data."""
        self._org = org
        self._transport = transport
        self._clock = clock
        self._data_private_keys = data_private_keys
        self._on_fault = on_fault
        self._shaper = shaper or Shaper()
        self._detours: dict[OrgId, int] = {}
        self._speeds = Speeds()
        self._early: dict[tuple[OrgId, str, bytes], _EarlyRequest] = {}

    def ask_early(self, peer: OrgId, request: Any) -> None:
        """Send a request in advance, so that the peer responds as soon as it may. A later `fetch` uses the response."""
        ask = ask_for(request, EARLY_WAIT_MS)
        key = (peer, ask.kind, ask.body)
        if key in self._early or self.sources([peer])[:1] != (ChunkSource(peer),):
            # `fetch` would use a relay and never read this response.
            return
        waiting = [early for (asked, _, _), early in self._early.items() if asked == peer]
        if len(waiting) >= EARLY_PER_PEER_MAX:
            waiting[0].give_up()
        response = cast("Messages", self._transport.fetch(peer, encode(ask)))
        self._early[key] = _EarlyRequest(response, partial(self._early.pop, key, None))

    async def ask(self, source: ChunkSource, request: Any, bytes_max: int) -> bytes:
        """Fetch a short response in full. Raises `LinkError`, `BadChunk`."""
        content = bytearray()
        progress = self._begin(source, IDLE_MS, asyncio.get_running_loop().time())
        async with aclosing(self._messages(source, request, progress)) as messages:
            async for message in messages:
                if len(content) % PIECE_BYTES:
                    # Otherwise a source could hold up the others for weeks by sending a byte every few seconds.
                    raise BadChunk(f"{source.org} sent more data after its final message")
                content += message
                if len(content) > bytes_max:
                    raise BadChunk(f"{source.org} sent more than {bytes_max} bytes")
        self._measure(source, progress)
        return bytes(content)

    async def stream(self, source: ChunkSource, request: Any) -> Messages:
        """Yield a response's messages as they arrive. It must end within `IDLE_MS` unless it is large.

        Raises `LinkError`, `BadChunk`.
        """
        progress = TransferProgress(IDLE_MS / 1000, asyncio.get_running_loop().time())
        try:
            async with aclosing(self._messages(source, request, progress)) as messages:
                async for message in messages:
                    yield message
        except LinkError as error:
            if not progress.size or isinstance(error, TooSlow):
                self._avoid(source, error)
            raise

    async def answers(
        self, holders: Sequence[OrgId], request: Any, bytes_max: int
    ) -> AsyncGenerator[tuple[ChunkSource, bytes]]:
        """Request a short response from each source in turn, and yield it with its source."""
        tried: set[ChunkSource] = set()
        # Compute the sources again each time, so that relays are used as soon as the direct link fails.
        while source := next((source for source in self.sources(holders) if source not in tried), None):
            tried.add(source)
            try:
                response = await self.ask(source, request, bytes_max)
            except (LinkError, BadChunk) as error:
                self._avoid(source, error)
            else:
                yield source, response

    async def refusals(self, holder: OrgId, request: Any, bytes_max: int) -> dict[ChunkSource, str]:
        """Why a member refuses a request: its own words, or else what each relay reports. Empty if it responds."""
        reasons: dict[ChunkSource, str] = {}
        tried: set[ChunkSource] = set()
        while source := next((source for source in self.sources([holder]) if source not in tried), None):
            tried.add(source)
            try:
                await self.ask(source, request, bytes_max)
            except (LinkError, BadChunk) as error:
                self._avoid(source, error)
                if source.via is not None:
                    reasons[source] = str(error)
                elif isinstance(error, PeerRefused):
                    return {source: str(error)}
            else:
                return {}
        return reasons

    def sources(self, holders: Sequence[OrgId]) -> tuple[ChunkSource, ...]:
        """The available sources, best first: linked members directly, and the others through relays."""
        linked, now_ms = self._transport.connected(), self._clock.now().mono_ms
        others = [holder for holder in dict.fromkeys(holders) if holder != self._org]
        avoided = [holder for holder in others if self._detours.get(holder, 0) > now_ms]
        relays = sorted(linked - {self._org})
        return (
            *(ChunkSource(org) for org in others if org in linked and org not in avoided),
            *(
                ChunkSource(org, relay)
                for org in others
                if org not in linked or org in avoided
                for relay in [relay for relay in relays if relay != org][:RELAYS_MAX]
            ),
            *(ChunkSource(org) for org in avoided if org in linked),
        )

    def blame(self, source: ChunkSource, reason: str) -> None:
        """Report a source that sent corrupt data."""
        # Corrupt data that came through a relay doesn't prove that the source is at fault.
        if source.via is None:
            self._on_fault(source.org, reason)

    async def fetch(self, search: Search) -> None:
        """Fetch all missing chunks. Raises `CorruptSources`, and `OSError` if the disk fails."""
        machine = Transfer(search.piece.missing, one_by_one=search.one_by_one)
        run = _Run(search, machine, asyncio.get_running_loop().time(), self._clock.now().mono_ms)
        reporting = asyncio.ensure_future(run.report_progress(self._clock))
        try:
            inputs: list[Input] = [SourcesChanged(self.sources(search.holders()))]
            while True:
                for input in inputs:
                    if self._perform(run.machine.step(input, now=self._clock.now()), run):
                        return
                search.sources = run.machine.sources
                self._check_unobtainable(run, any(isinstance(input, RequestEnded) for input in inputs))
                inputs = await self._next_inputs(run)
        finally:
            reporting.cancel()
            for task in run.tasks.values():
                task.cancel()
            ending = asyncio.gather(reporting, *run.tasks.values(), return_exceptions=True)
            # A cancelled task's traceback refers to `run`. That cycle would keep the piece until a full collection.
            run.tasks.clear()
            await ending

    async def _next_inputs(self, run: _Run) -> list[Input]:
        machine = run.machine
        wait_s = POLL_S
        if machine.wake_at is not None:
            wait_s = min(POLL_S, max(0, machine.wake_at - self._clock.now().mono_ms) / 1_000)
        for ask in [ask for ask, task in run.tasks.items() if task.done()]:
            if not (task := run.tasks.pop(ask)).cancelled():
                # Only a failed disk ends the transfer here; these tasks raise nothing else.
                task.result()
        try:
            async with asyncio.timeout(wait_s):
                input = await run.inbox.get()
        except TimeoutError:
            input = Tick()
        if isinstance(input, ChunkReceived):
            return [input]
        return [input, SourcesChanged(self.sources(run.search.holders()))]

    def _check_unobtainable(self, run: _Run, has_response_ended: bool) -> None:
        """Report the piece as unobtainable, once, if nothing has arrived for too long. Raises `CorruptSources`."""
        search = run.search
        holders = [holder for holder in search.holders() if holder != self._org]
        if holders and run.machine.corrupt_sources.issuperset(holders):
            raise CorruptSources(f"all sources sent corrupt data: {search.fault}")
        # Refusals take time too, so with several sources there may never be a moment without an open request.
        is_refused = not run.machine.sources or (has_response_ended and run.machine.have_all_failed)
        refused_ms = search.deadline_ms if search.refused_ms is None else search.refused_ms
        # The direct attempt alone may take a whole deadline, so allow another one for the other sources.
        wait_ms = refused_ms if is_refused else 2 * search.deadline_ms
        if not run.is_unobtainable and self._clock.now().mono_ms >= run.quiet_since_ms + wait_ms:
            run.is_unobtainable = True
            search.watch.unobtainable(f"no source delivered within {wait_ms} ms: {search.fault or 'no response'}")

    def _perform(self, effects: list[TransferEffect], run: _Run) -> bool:
        """Perform effects. Returns whether the download is complete."""
        for effect in effects:
            match effect:
                case AskChunks():
                    run.tasks[effect.ask] = asyncio.ensure_future(self._request_chunks(effect, run))
                case StopRequest(ask):
                    # Keep the task until it has ended: it must not store a chunk after the transfer is over.
                    if (task := run.tasks.get(ask)) is not None:
                        task.cancel()
                case DropSource(source, reason):
                    self._on_fault(source.org, reason)
                case AllReceived():
                    return True
        return False

    async def _request_chunks(self, ask: AskChunks, run: _Run) -> None:
        """Send one request and store its chunks. Raises `OSError` if the disk fails."""
        piece, source, next_chunk = run.search.piece, ask.source, ask.start
        fault, is_corrupt, quiet_since_ms = "", False, run.quiet_since_ms
        progress = run.progress[source.org] = self._begin(source, run.search.deadline_ms, run.started_at)
        try:
            async with aclosing(self._messages(source, piece.request(ask.start, ask.stop), progress)) as messages:
                while next_chunk < ask.stop and (message := await anext(messages, None)) is not None:
                    if await piece.take(next_chunk, message):
                        run.inbox.put_nowait(ChunkReceived(ask.ask, next_chunk))
                        next_chunk += 1
                        run.search.watch.progress.add(len(message))
                        run.record_progress(source.org, self._clock.now().mono_ms)
            self._measure(source, progress)
        except LinkError as error:
            # The transport's frames refer to the error. That cycle would keep the piece until a full collection.
            fault, error.__traceback__ = str(error), None
            if isinstance(error, TooSlow):
                # A transfer this slow doesn't count as progress.
                run.quiet_since_ms = quiet_since_ms
            if next_chunk == ask.start or isinstance(error, TooSlow):
                self._avoid(source, error)
        except BadChunk as error:
            fault, is_corrupt = f"chunk {next_chunk} from {source.org}: {error}", True
        run.search.fault = fault or run.search.fault
        run.inbox.put_nowait(RequestEnded(ask.ask, fault, is_corrupt))

    def _begin(self, source: ChunkSource, deadline_ms: int, since_s: float) -> TransferProgress:
        asked = source.via or source.org
        self._speeds.begin(asked)
        median_of_others = partial(self._speeds.median_of_others, asked, since_s)
        return TransferProgress(deadline_ms / 1000, asyncio.get_running_loop().time(), median_of_others)

    def _measure(self, source: ChunkSource, progress: TransferProgress) -> None:
        if source.via is None:
            self._speeds.measure(source.org, progress, asyncio.get_running_loop().time())

    async def _messages(self, source: ChunkSource, request: Any, progress: TransferProgress) -> Messages:
        ask = ask_for(request)
        response = read_with_timeout(self._response(source, ask), progress)
        count = 0
        async with aclosing(response):
            async for message in response:
                # While this waits, flow control holds back the source.
                await self._shaper.pace(source.org, request, "received", len(message), is_first=not count)
                if source.via is None:
                    yield message
                    count += 1
                    continue
                info, keys = relay_info(self._org, source.org, ask, count), self._data_private_keys()
                try:
                    opened = await asyncio.to_thread(open_sealed_with_any, keys, bytes(message), info)
                except SealError as error:
                    raise BadChunk(
                        f"cannot decrypt the response from {source.org} via {source.via}: {error}"
                    ) from error
                yield opened
                count += 1

    def _response(self, source: ChunkSource, ask: Ask) -> Messages:
        if source.via is not None:
            return cast("Messages", self._transport.fetch(source.via, encode(replace(ask, source=source.org))))
        early = self._early.pop((source.org, ask.kind, ask.body), None)
        return cast("Messages", self._transport.fetch(source.org, encode(ask))) if early is None else early.messages()

    def _avoid(self, source: ChunkSource, error: Exception) -> None:
        """Prefer relays to this source for a while, unless it refused: a relay would be refused too."""
        if source.via is None and not isinstance(error, PeerRefused):
            self._detours[source.org] = self._clock.now().mono_ms + DETOUR_MS


@dataclass(slots=True)
class _Run:
    """The state of one search."""

    search: Search
    machine: Transfer
    started_at: float
    """In the event loop's time."""
    quiet_since_ms: int
    """When data last arrived; initially the start time."""
    is_unobtainable: bool = False
    """Whether `unobtainable` was called since then."""
    tasks: dict[int, asyncio.Task[None]] = field(default_factory=dict)
    """The open requests."""
    progress: dict[OrgId, TransferProgress] = field(default_factory=dict)
    """The progress of each member's latest response."""
    inbox: asyncio.Queue[Input] = field(default_factory=asyncio.Queue)
    """Bounded by the open requests and their chunks."""

    def record_progress(self, source: OrgId, now_ms: int) -> None:
        """Record that data arrived."""
        self.quiet_since_ms, self.is_unobtainable = now_ms, False
        self.search.watch.arrived(source)

    async def report_progress(self, clock: Clock) -> None:
        """Report progress to the `Watch` several times per deadline, until cancelled.

        No `waiting` is reported once the piece is unobtainable, so that other members stop waiting for this one.
        """
        seen: dict[OrgId, tuple[TransferProgress, int]] = {}
        while True:
            await asyncio.sleep(self.search.deadline_ms / 1000 / REPORTS_PER_DEADLINE)
            asked = {source.org for source in self.machine.sources if source.org in self.progress}
            if not asked and not self.is_unobtainable:
                # Between retries, members that wait for this one must still see that it is active.
                self.search.watch.waiting(f"waiting for {', '.join(self.search.holders()[:1])}")
            for org in asked:
                progress = self.progress[org]
                before, size = seen.get(org, (progress, 0))
                if progress.size >= (size if before is progress else 0) + PROGRESS_BYTES:
                    self.record_progress(org, clock.now().mono_ms)
                elif not self.is_unobtainable:
                    self.search.watch.waiting(f"waiting for {org}")
                seen[org] = (progress, progress.size)


class _EarlyRequest:
    """A request that was sent in advance, and the first message of its response."""

    def __init__(self, response: Messages, forget: Callable[[], object]) -> None:
        self._response = response
        self._forget = forget
        self._first = asyncio.ensure_future(anext(response, None))
        self._first.add_done_callback(self._on_first_message)
        self._end = asyncio.get_running_loop().call_later(2 * EARLY_WAIT_MS / 1000, self.give_up)

    def _on_first_message(self, first: asyncio.Future[bytes | memoryview | None]) -> None:
        """Forget a failed request, so that it is sent again when the data is needed."""
        if not self._end.cancelled() and not first.cancelled() and first.exception() is not None:
            self._end.cancel()
            self._forget()

    async def messages(self) -> Messages:
        """The whole response."""
        self._end.cancel()
        try:
            message = await self._first
            while message is not None:
                yield message
                message = await anext(self._response, None)
        finally:
            await self._close()

    def give_up(self) -> None:
        """Cancel an unused request, freeing its memory and its slot on the link."""
        self._end.cancel()
        self._forget()
        self._closing = asyncio.ensure_future(self._close())

    async def _close(self) -> None:
        # Never wait if the message has arrived: a cancellation here would leave the response holding its slot.
        if self._first.cancel():
            await asyncio.wait([self._first])
        await self._response.aclose()
