"""The child's side of the protocol: it reads requests from stdin, responds on stdout, and exits with its parent."""

import ctypes
import errno
import mmap
import os
import queue
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from node.base.sandbox.framing import FrameError, Room, read_request, write_frame
from node.base.sandbox.sandbox import OUTPUTS
from node.base.sandbox.seccomp import block_preallocation, describe_failure, install_filter

if TYPE_CHECKING:
    from node.base.buffers.storage import Readable

_LIMIT_VARIABLE: Final = "LEPTON_MEMORY_LIMIT"
"""The limit in bytes, for error messages. Child processes inherit it along with the filter."""

Request = tuple[dict[str, Any], list[bytes]]
Answer = Callable[[Mapping[str, Any], Sequence["Readable"]], None]


def limit_memory(size_bytes: int) -> None:
    """Make a single allocation above this size fail. The parent limits the sum: see `watch_memory`.

    `RLIMIT_DATA` would also count memory that is never touched, such as most of each thread's 8 MiB stack.
    """
    os.environ[_LIMIT_VARIABLE] = str(size_bytes)
    if sys.platform != "linux":
        return
    _fence_heap(size_bytes)
    try:
        install_filter(size_bytes)
    except OSError as error:
        print(describe_failure(error), file=sys.stderr, flush=True)


def limit_disk() -> None:
    """In a sandbox with an output folder, let files grow only as fast as they are written."""
    if os.environ.get("PWD") == OUTPUTS:
        # `lepton doctor` reports a machine without seccomp.
        with suppress(OSError):
            block_preallocation()


def _fence_heap(size_bytes: int) -> None:
    """Map a page in the heap's way, because malloc grows the heap when the filter refuses a mapping."""
    library = ctypes.CDLL(None)
    library.sbrk.restype = ctypes.c_long
    address = library.sbrk(ctypes.c_long(0)) + size_bytes
    library.mmap(*map(ctypes.c_long, (address, mmap.PAGESIZE, 0, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS, -1, 0)))


def exceeded_limit_mib(error: BaseException) -> int | None:
    """This process's memory limit, if it has one and the error is a failed allocation of CPU memory."""
    is_allocation = (
        isinstance(error, MemoryError)
        or (isinstance(error, OSError) and error.errno == errno.ENOMEM)
        or (isinstance(error, RuntimeError) and "DefaultCPUAllocator" in str(error))
    )
    return int(os.environ[_LIMIT_VARIABLE]) >> 20 if is_allocation and _LIMIT_VARIABLE in os.environ else None


def connect(waiting_max: int, room: Room | None = None) -> tuple[Iterator[Request], Answer]:
    """Return an endless iterator of requests and a function to respond. Reads at most `waiting_max` ahead."""
    respond = take_stdout()
    requests: queue.Queue[Request] = queue.Queue(waiting_max)
    # Use a duplicate: a thread blocked on sys.stdin would abort the interpreter's shutdown after a crash.
    stream = os.fdopen(os.dup(0), "rb")
    # A program that calls `input()`, or a child process of it, must not consume requests.
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    threading.Thread(target=_listen, args=(stream, requests, room), daemon=True).start()
    return iter(requests.get, None), respond


def take_stdout() -> Answer:
    """Reserve stdout for frames, and return the function that writes them."""
    # Redirect stdout to stderr, so that printed text cannot corrupt the frames.
    frames = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    return partial(write_frame, frames)


def _listen(stream: BinaryIO, requests: "queue.Queue[Request]", room: Room | None) -> None:
    """Read requests in a thread, so that the process exits as soon as its parent is gone, even during work."""
    status = 2
    try:
        while (request := read_request(stream, room)) is not None:
            requests.put(request)
        status = 0
    except FrameError as error:
        os.write(2, f"{error}\n".encode())
    finally:
        os._exit(status)
