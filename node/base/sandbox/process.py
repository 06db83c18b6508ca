"""The parent's handle on a child process: exchanging frames, limiting memory, and stopping it."""

import asyncio
import contextlib
import io
import os
import signal
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Self

from node.base.buffers.views import Buffer
from node.base.sandbox.framing import BODY_BYTES_MAX, HEAD, frame_head, read_head
from node.base.sandbox.memory import FileId, kill_tree, memory_used, process_tree
from node.base.sandbox.output import LineDecoder, Output
from node.base.sandbox.pipes import Pipe
from node.base.shielding import shielded

STDERR_BYTES_MAX: Final = 4096
"""How much of the end of stderr is kept to explain an exit."""
DRAIN_BYTES: Final = 256 * 1024
BODY_PIECE_BYTES: Final = 1 << 20
JOINED_BYTES_MAX: Final = 1 << 16
"""A frame up to this size is sent in one piece, so that the child wakes only once."""
READ_BYTES_PER_S: Final = 10 << 20
"""The rate limit for draining a process's output."""
OUTPUT_CHUNK_BYTES: Final = 16 * 1024
OUTPUT_BYTES_PER_S: Final = 1 << 20
"""The rate limit for output that is decoded and kept."""
OUTPUT_REST_FACTOR: Final = 4
"""Output that is expensive to decode takes at most a fifth of a core."""
OUTPUT_TURNS: Final = 4
"""The event loop's turns until output can be taken: it reads the pipe, feeds the stream, wakes its reader, then us."""
SETTLE_S: Final = 0.2
"""After a pause this long, the lines of a progress bar are final."""
FLUSH_S: Final = 1.0
"""How long a response waits for the output that came before it."""
END_S: Final = 5.0
"""How long a process may take to exit after its stdin closes, before it is killed."""
MEMORY_CHECK_S: Final = 0.25
"""How often memory is measured."""
MEMORY_FRESH_S: Final = 0.05
"""A response is accepted only with a memory measurement newer than this."""
_SIGNALS: Final = {member.value: member.name for member in signal.Signals}
"""Most real-time signals have no name, and are missing here."""

GONE: Final = (OSError,)
"""The errors that sending and reading raise once the process has exited."""


class ChildProcess:
    """A running child process."""

    def __init__(
        self,
        name: str,
        running: asyncio.subprocess.Process,
        stdin: Pipe,
        stdout: Pipe,
        inputs: Collection[FileId] = (),
        output: Output | None = None,
    ) -> None:
        """`name` is used in messages. `inputs` are the files that the process inherited.

        `output` receives what the process prints, in another thread. Error messages then don't quote it.
        """
        assert running.stderr is not None, "the process has a pipe as stderr"
        self._name = name
        self._running = running
        self._stdin = stdin
        self._stdout = stdout
        self._relay = None if output is None else _Relay(running.stderr, output)
        self._tail = _Tail(running.stderr)
        self._stderr = asyncio.create_task(self._tail.run() if self._relay is None else self._relay.run())
        self._inputs = inputs
        self._memory_limit: tuple[int, str] | None = None
        self._measured_s = 0.0
        self._watching: asyncio.Task[None] | None = None
        self._killed_because: str | None = None

    @classmethod
    async def start(
        cls,
        name: str,
        command: Sequence[str],
        environment: Mapping[str, str],
        descriptors: Sequence[int] = (),
        output: Output | None = None,
        folder: Path | None = None,
    ) -> Self:
        """Start the command; it inherits the descriptors. `folder` is its working directory. Raises `OSError`."""
        inputs = {(status.st_dev, status.st_ino) for status in map(os.fstat, descriptors)}

        async def spawn() -> Self:
            with contextlib.ExitStack() as on_error, contextlib.ExitStack() as child_ends:
                stdin = on_error.enter_context(contextlib.closing(Pipe(to_child=True)))
                child_ends.enter_context(stdin.child_end)
                stdout = on_error.enter_context(contextlib.closing(Pipe(to_child=False)))
                child_ends.enter_context(stdout.child_end)
                running = await asyncio.create_subprocess_exec(
                    *command,
                    stdin=stdin.child_end.fileno(),
                    stdout=stdout.child_end.fileno(),
                    stderr=asyncio.subprocess.PIPE,
                    env=environment,
                    pass_fds=descriptors,
                    cwd=folder,
                )
                on_error.pop_all()
            return cls(name, running, stdin, stdout, inputs, output)

        starting: asyncio.Future[Self] = asyncio.ensure_future(spawn())
        try:
            return await shielded(starting)
        except asyncio.CancelledError:
            # Without the shield, asyncio would leak the process and its pipes.
            await (await starting).kill()
            raise

    @property
    def pid(self) -> int:
        return self._running.pid

    @property
    def lives(self) -> bool:
        """Whether the process is still running."""
        return self._running.returncode is None

    def watch_memory(self, limit_bytes: int, reason: str) -> None:
        """Kill the process once its tree exceeds the limit, busy or idle. `why_it_ended` then returns `reason`."""
        self._memory_limit = limit_bytes, reason
        self._watching = asyncio.create_task(self._watch())

    async def _watch(self) -> None:
        while self.lives:
            await asyncio.sleep(MEMORY_CHECK_S)
            await self._check_memory()

    async def _check_memory(self) -> None:
        if self._memory_limit is None or not self.lives or time.monotonic() < self._measured_s + MEMORY_FRESH_S:
            return
        limit, reason = self._memory_limit
        # A slow measurement misses what is allocated meanwhile, so its age counts from its start.
        started_s = time.monotonic()
        used = await asyncio.to_thread(
            lambda: memory_used(process_tree(self.pid), inputs=self._inputs, exact_above=limit)
        )
        self._measured_s = started_s
        if used > limit:
            self.end_because(reason)

    def end_because(self, reason: str) -> None:
        """Kill the process and reject its responses. `why_it_ended` then returns `reason`."""
        self._killed_because = reason
        self.end()

    async def flush_output(self) -> None:
        """Pass on what the process has printed so far, including the state of its progress bars."""
        if self._relay is not None:
            await _let_output_arrive()
            await asyncio.wait([self._relay.flush(), self._stderr], timeout=FLUSH_S, return_when="FIRST_COMPLETED")

    async def take_output(self) -> bytes:
        """The end of what a process without an `output` has printed since the last call."""
        return await self._tail.take()

    async def send(self, header: Mapping[str, Any], parts: Sequence[Buffer]) -> None:
        """Send a frame. Raises one of `GONE`."""
        buffers = [frame_head(header, parts), *parts]
        if sum(map(len, buffers)) <= JOINED_BYTES_MAX:
            buffers = [b"".join(buffers)]
        await self._stdin.transfer(*buffers)

    async def read_header(self, body_bytes_max: int = BODY_BYTES_MAX) -> tuple[bytes, int]:
        """Read the next frame's header and body length. Raises `FrameError` or one of `GONE`."""
        header_length, body_length = read_head(await self.read_body(HEAD.size), body_bytes_max)
        await self._check_memory()
        if self._killed_because is not None:
            raise BrokenPipeError(self._killed_because)
        return await self.read_body(header_length), body_length

    async def read_body(self, length: int) -> bytes:
        """Read the frame's next bytes. Raises one of `GONE`."""
        # Memory grows only as the bytes arrive. `getvalue` doesn't copy.
        body = io.BytesIO()
        buffer = memoryview(bytearray(min(length, BODY_PIECE_BYTES)))
        for start in range(0, length, BODY_PIECE_BYTES):
            piece = buffer[: length - start]
            await self.read_into(piece)
            body.write(piece)
        return body.getvalue()

    async def read_into(self, buffer: memoryview) -> None:
        """Fill the whole buffer with the frame's next bytes. Raises one of `GONE`."""
        await self._stdout.transfer(buffer)

    async def why_it_ended(self) -> str:
        """Describe why the process ended, from its exit status and the last line of its stderr."""
        self._stdin.close()
        if self._killed_because is not None:
            return self._killed_because
        try:
            async with asyncio.timeout(END_S):
                status = await self._running.wait()
                stderr = await self._stderr
        except TimeoutError:
            return f"The {self._name} stopped responding but did not exit. The next request starts a new one."
        lines = stderr.decode("utf-8", "replace").strip().splitlines()
        last = f": {lines[-1][:300]}" if lines else ""
        if status < 0:
            name = _SIGNALS.get(-status, f"signal {-status}")
            memory = ", possibly because it ran out of memory" if name == "SIGKILL" else ""
            return f"The {self._name} was killed by {name}{memory}{last}."
        return f"The {self._name} exited with status {status}{last}."

    async def close(self, end_s: float = END_S) -> None:
        """Close stdin to make the process exit, and kill it after `end_s` seconds."""
        self._stdin.close()
        try:
            async with asyncio.timeout(end_s):
                await self._running.wait()
        except TimeoutError:
            pass
        finally:
            await self.kill()

    def end(self) -> None:
        """Kill the process and its children, such as data loader workers."""
        pid = self._running.pid
        with contextlib.suppress(ProcessLookupError):
            if self.lives and os.getpgid(pid) == pid:
                os.killpg(pid, signal.SIGKILL)
            elif self.lives:
                # A sandbox that is still starting would not die with its parent.
                kill_tree(pid)

    async def kill(self) -> None:
        """Kill the process and clean up its pipes and tasks, even if cancelled."""
        self.end()
        cleaning = asyncio.ensure_future(self._clean_up())
        try:
            await shielded(cleaning)
        except asyncio.CancelledError:
            await cleaning
            raise

    async def _clean_up(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.wait([self._watching])
        self._stdin.close()
        self._stdout.close()
        await self._running.wait()
        # stderr closes once it is drained, unless a descendant in another process group holds it open.
        await asyncio.wait([self._stderr], timeout=END_S)
        self._stderr.cancel()
        await asyncio.wait([self._stderr])


async def _let_output_arrive() -> None:
    """A response is read directly from its socket, so the output that preceded it may still be in the pipe."""
    for _ in range(OUTPUT_TURNS):
        await asyncio.sleep(0)


class _Relay:
    """Passes a stream's lines to an `Output`."""

    def __init__(self, stream: asyncio.StreamReader, output: Output) -> None:
        self._stream = stream
        self._decoder = LineDecoder(output)
        self._flushed: asyncio.Future[Any] | None = None
        self._pause: asyncio.Timeout | None = None

    def flush(self) -> asyncio.Future[Any]:
        """Flush the decoder as soon as the stream has nothing more to read. The future is done afterwards."""
        self._flushed = self._flushed or asyncio.get_running_loop().create_future()
        if self._pause is not None and not self._pause.expired():
            self._pause.reschedule(0)
        return self._flushed

    async def run(self) -> bytes:
        """Like `_Tail.run`, but keeps no tail."""
        while (chunk := await self._read()) != b"":
            if chunk is not None:
                cpu_s = await asyncio.to_thread(self._feed, chunk)
                await asyncio.sleep(max(len(chunk) / OUTPUT_BYTES_PER_S, OUTPUT_REST_FACTOR * cpu_s))
            elif (flushed := self._flushed) is None:
                await asyncio.to_thread(self._decoder.settle)
            else:
                self._flushed = None
                await asyncio.to_thread(self._decoder.flush)
                flushed.set_result(None)
        await asyncio.to_thread(self._decoder.feed, b"")
        return b""

    async def _read(self) -> bytes | None:
        """The next chunk, or None at a pause for which the decoder waits."""
        wait_s = SETTLE_S if self._decoder.holds_lines else None
        if self._flushed is not None:
            wait_s = 0
        try:
            async with asyncio.timeout(wait_s) as self._pause:
                return await self._stream.read(OUTPUT_CHUNK_BYTES)
        except TimeoutError:
            return None
        finally:
            self._pause = None

    def _feed(self, chunk: bytes) -> float:
        started_s = time.thread_time()
        self._decoder.feed(chunk)
        return time.thread_time() - started_s


class _Tail:
    """Drains a stream, so that its writer never blocks, and keeps the end."""

    def __init__(self, stream: asyncio.StreamReader) -> None:
        self._stream = stream
        self._untaken = b""
        self._reading = asyncio.Event()
        self._reading.set()

    async def run(self) -> bytes:
        """Read until the stream closes, and return its tail."""
        last = b""
        while chunk := await self._stream.read(DRAIN_BYTES):
            last = (last + chunk)[-STDERR_BYTES_MAX:]
            self._untaken = (self._untaken + chunk)[-STDERR_BYTES_MAX:]
            # Throttle a program that prints endlessly, so that it cannot keep the daemon busy.
            self._reading.clear()
            try:
                await asyncio.sleep(len(chunk) / READ_BYTES_PER_S)
            finally:
                self._reading.set()
        return last

    async def take(self) -> bytes:
        """The tail of what has arrived since the last call."""
        await _let_output_arrive()
        deadline_s = time.monotonic() + FLUSH_S
        while not self._reading.is_set() and time.monotonic() < deadline_s:
            await self._reading.wait()
        taken, self._untaken = self._untaken, b""
        return taken
