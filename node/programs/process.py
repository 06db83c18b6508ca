"""A child process as its parent sees it: frames to its stdin and from its stdout, its end, and the reason in words."""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, Self

from node.programs.framing import BODY_BYTES_MAX, HEAD, frame_head, read_head
from node.programs.memory import FileId, memory_used, process_tree

STDERR_BYTES_MAX: Final = 4096
"""The last of what a process wrote on stderr, kept to explain its end."""
WRITE_BYTES: Final = 256 * 1024
READ_BYTES_PER_S: Final = 10 << 20
"""Of what a process prints."""
END_S: Final = 5.0
"""How long a process may take to end after its stdin closed, before it is killed."""
MEMORY_CHECK_S: Final = 0.25
"""How often memory is measured."""
MEMORY_FRESH_S: Final = 0.05
"""An answer is accepted only with a measurement younger than this."""
_SIGNALS: Final = {one.value: one.name for one in signal.Signals}
"""Not all: those between the first and the last real-time signal have no name."""

GONE: Final = (OSError, RuntimeError, asyncio.IncompleteReadError)
"""What `send` and `read` raise when the process has ended: uvloop raises RuntimeError on a pipe whose reader is gone,
where asyncio raises OSError."""


class ChildProcess:
    """A running child process."""

    def __init__(self, name: str, running: asyncio.subprocess.Process, inputs: Collection[FileId] = ()) -> None:
        """`name` is what messages call it; `inputs` are the files that it inherited."""
        assert running.stdin is not None, "the process has a pipe as stdin"
        assert running.stdout is not None, "the process has a pipe as stdout"
        assert running.stderr is not None, "the process has a pipe as stderr"
        self._name = name
        self._running = running
        self._stdin, self._stdout = running.stdin, running.stdout
        self._stderr = asyncio.create_task(_last_bytes(running.stderr))
        self._inputs = inputs
        self._memory_limit: tuple[int, str] | None = None
        self._measured_s = 0.0
        self._watching: asyncio.Task[None] | None = None
        self._killed_because: str | None = None

    @classmethod
    async def start(
        cls, name: str, command: Sequence[str], environment: Mapping[str, str], descriptors: Sequence[int] = ()
    ) -> Self:
        """Start the command; it inherits the descriptors. Raises `OSError`."""
        pipe = asyncio.subprocess.PIPE
        inputs = {(status.st_dev, status.st_ino) for status in map(os.fstat, descriptors)}
        starting = asyncio.ensure_future(
            asyncio.create_subprocess_exec(
                *command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment, pass_fds=descriptors
            )
        )
        try:
            return cls(name, await asyncio.shield(starting), inputs)
        except asyncio.CancelledError:
            # Cancelled by itself, asyncio would leave the process and its pipes behind.
            await cls(name, await starting).kill()
            raise

    @property
    def pid(self) -> int:
        """The number of the process."""
        return self._running.pid

    @property
    def lives(self) -> bool:
        """Whether it has not ended yet."""
        return self._running.returncode is None

    def watch_memory(self, limit_bytes: int, reason: str) -> None:
        """Kill it once it and its descendants hold more than this, busy or idle. `why_it_ended` returns `reason`."""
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
        used = await asyncio.to_thread(
            lambda: memory_used(process_tree(self.pid), inputs=self._inputs, exact_above=limit)
        )
        self._measured_s = time.monotonic()
        if used > limit:
            self._killed_because = reason
            self.end()

    async def send(self, header: Mapping[str, Any], parts: Sequence[bytes]) -> None:
        """Send a frame. Raises what `GONE` lists."""
        self._stdin.write(frame_head(header, parts))
        for part in parts:
            view = memoryview(part)
            # In pieces, each drained: a large vector is not copied into the pipe's buffer whole.
            for start in range(0, len(view), WRITE_BYTES):
                self._stdin.write(view[start : start + WRITE_BYTES])
                await self._stdin.drain()
        await self._stdin.drain()

    async def read_header(self, body_bytes_max: int = BODY_BYTES_MAX) -> tuple[bytes, int]:
        """The next frame's header, and the length of its body. Raises `FrameError`, and what `GONE` lists."""
        header_length, body_length = read_head(await self._stdout.readexactly(HEAD.size), body_bytes_max)
        await self._check_memory()
        if self._killed_because is not None:
            raise BrokenPipeError(self._killed_because)
        return await self._stdout.readexactly(header_length), body_length

    async def read_body(self, length: int) -> bytes:
        """The frame's body. Raises what `GONE` lists."""
        return await self._stdout.readexactly(length)

    async def why_it_ended(self) -> str:
        """The reason in words, from its exit status and the end of its stderr."""
        self._stdin.close()
        if self._killed_because is not None:
            return self._killed_because
        try:
            async with asyncio.timeout(END_S):
                status = await self._running.wait()
                said = await self._stderr
        except TimeoutError:
            return f"The {self._name} ended its answers but not itself; a new one is started at the next request."
        lines = said.decode("utf-8", "replace").strip().splitlines()
        last = f": {lines[-1][:300]}" if lines else ""
        if status < 0:
            name = _SIGNALS.get(-status, f"signal {-status}")
            memory = ", as happens when memory runs out" if name == "SIGKILL" else ""
            return f"The {self._name} was ended by {name}{memory}{last}."
        return f"The {self._name} ended by itself with status {status}{last}."

    async def close(self, end_s: float = END_S) -> None:
        """Close its stdin, which ends it; kill it if it does not end in this time."""
        self._stdin.close()
        try:
            async with asyncio.timeout(end_s):
                await self._running.wait()
        except TimeoutError:
            pass
        finally:
            await self.kill()

    def end(self) -> None:
        """Kill it and what it started, as workers that load data: its group, once it has one of its own."""
        pid = self._running.pid
        with contextlib.suppress(ProcessLookupError):
            if self.lives and os.getpgid(pid) == pid:
                os.killpg(pid, signal.SIGKILL)
            elif self.lives:
                self._running.kill()

    async def kill(self) -> None:
        """Leave no process, pipe or task behind, also when cancelled."""
        self.end()
        cleaning = asyncio.ensure_future(self._clean_up())
        try:
            await asyncio.shield(cleaning)
        except asyncio.CancelledError:
            await cleaning
            raise

    async def _clean_up(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.wait([self._watching])
        await self._running.wait()
        self._stdin.close()
        # Read to their ends, the pipes close by themselves. A helper in a group of its own may hold them open.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(END_S):
                await _last_bytes(self._stdout)
                await self._stderr


async def _last_bytes(stream: asyncio.StreamReader) -> bytes:
    """The end of a stream, read until it closes so that its writer never blocks."""
    last = b""
    while chunk := await stream.read(WRITE_BYTES):
        last = (last + chunk)[-STDERR_BYTES_MAX:]
        # A program that prints without end waits, and not the daemon.
        await asyncio.sleep(len(chunk) / READ_BYTES_PER_S)
    return last
