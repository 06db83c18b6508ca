"""Attaches strace to a running daemon."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from node.app.practice.processes import ClusterError

ATTACH_S_MAX = 20.0
POLL_S = 0.01


@asynccontextmanager
async def tracing(pid: int | None, *options: str) -> AsyncIterator[None]:
    """Trace all threads of the process during the block. Raises `ClusterError` if strace cannot attach."""
    assert pid is not None, "only a running daemon is traced"
    if shutil.which("strace") is None:
        raise ClusterError("this needs strace: install it (apt-get install strace) and run again")
    quiet = asyncio.subprocess.DEVNULL
    command = ("strace", "-f", "-qq", *options, "-p", str(pid))
    tracer = await asyncio.create_subprocess_exec(*command, stdin=quiet, stderr=quiet)
    try:
        await _until_attached(tracer, Path(f"/proc/{pid}/status"))
        yield
    finally:
        if tracer.returncode is None:
            tracer.terminate()
        await tracer.wait()


async def _until_attached(tracer: asyncio.subprocess.Process, status: Path) -> None:
    for _ in range(round(ATTACH_S_MAX / POLL_S)):
        if f"TracerPid:\t{tracer.pid}\n" in await asyncio.to_thread(status.read_text):
            return
        if tracer.returncode is not None:
            raise ClusterError("strace may not attach to a process of this user: allow ptrace and run again")
        await asyncio.sleep(POLL_S)
    raise ClusterError("strace did not attach")
