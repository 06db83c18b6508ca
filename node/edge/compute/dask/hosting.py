"""Hosts child processes on a Dask worker, and carries the bytes of their pipes.

Dask calls these functions on the worker's event loop. It doesn't store their arguments, so it never spills them to
disk. Each raises `WorkError` if the process is gone.
"""

import asyncio
import logging
import shutil
import tempfile
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from distributed import get_worker

from node.base.environment import child_environment
from node.base.sandbox.background import command
from node.base.sandbox.framing import HEAD
from node.base.work import WorkError

CHUNK_BYTES: Final = 8 << 20
READ_WAIT_S: Final = 5.0
LEASE_S: Final = 120.0
"""A process is stopped when its client has not renewed it for this long."""
END_S: Final = 15.0


@dataclass(slots=True)
class _Hosted:
    process: asyncio.subprocess.Process
    lease: asyncio.Timeout
    supervisor: asyncio.Task[None]
    unread: int = 0
    """The bytes that remain of the frame that is being read."""


_hosted: Final[dict[str, _Hosted]] = {}


async def locate() -> tuple[str, int]:
    """The address and thread count of the worker that the scheduler chose for this task."""
    worker = get_worker()
    return worker.address, worker.state.nthreads


async def start(name: str, module: str, threads: int, dask_worker: object) -> None:
    """Run a module's `main`, with a private folder and the worker's thread count as its arguments."""
    logging.getLogger("distributed.worker").addFilter(_is_worth_logging)
    folder = tempfile.mkdtemp(prefix="lepton-", dir=getattr(dask_worker, "local_directory", None))
    pipe = asyncio.subprocess.PIPE
    try:
        process = await asyncio.create_subprocess_exec(
            *command(module, folder, str(threads)), stdin=pipe, stdout=pipe, env=child_environment(), limit=CHUNK_BYTES
        )
    except OSError:
        await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
        raise
    lease = asyncio.timeout(LEASE_S)
    _hosted[name] = _Hosted(process, lease, asyncio.create_task(_supervise(name, process, lease, folder)))


async def write(name: str, data: bytes) -> None:
    """Write to the process's stdin."""
    stdin = _find(name).process.stdin
    assert stdin is not None, "the process has a pipe as stdin"
    stdin.write(data)
    await stdin.drain()


async def read(name: str) -> bytes:
    """Read the process's next frame, or a chunk of a large one. Returns less, or nothing, if that takes a while."""
    hosted, data = _find(name), b""
    stdout = hosted.process.stdout
    assert stdout is not None, "the process has a pipe as stdout"
    try:
        async with asyncio.timeout(READ_WAIT_S):
            if not hosted.unread:
                data = await stdout.readexactly(HEAD.size)
                hosted.unread = sum(HEAD.unpack(data))
            chunk = await stdout.readexactly(min(hosted.unread, CHUNK_BYTES))
    except TimeoutError:
        return data
    except asyncio.IncompleteReadError:
        raise WorkError("the process exited; see the worker's log") from None
    hosted.unread -= len(chunk)
    return data + chunk


async def renew(name: str) -> None:
    """Extend the process's lease."""
    _find(name).lease.reschedule(asyncio.get_running_loop().time() + LEASE_S)


async def stop(name: str) -> None:
    """Stop the process and delete its folder."""
    hosted = _find(name)
    hosted.lease.reschedule(0)
    await asyncio.wait([hosted.supervisor])


async def _supervise(name: str, process: asyncio.subprocess.Process, lease: asyncio.Timeout, folder: str) -> None:
    assert process.stdin is not None, "the process has a pipe as stdin"
    try:
        with suppress(TimeoutError):
            async with lease:
                await process.wait()
        del _hosted[name]
        process.stdin.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(END_S):
                await process.wait()
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)


def _is_worth_logging(record: logging.LogRecord) -> bool:
    """Dask would log each of these calls, several times a second for as long as a job trains."""
    return not str(record.msg).startswith("Run out-of-band function")


def _find(name: str) -> _Hosted:
    if name not in _hosted:
        raise WorkError("the process is no longer running; see the worker's log")
    return _hosted[name]
