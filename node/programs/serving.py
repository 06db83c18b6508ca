"""The child's side of the protocol: it reads requests from stdin, responds on stdout, and exits with its parent."""

import os
import queue
import resource
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, BinaryIO

from node.programs.framing import FrameError, frame_head, read_request
from node.programs.seccomp import limit_shared_memory

Request = tuple[dict[str, Any], list[bytes]]
Answer = Callable[[Mapping[str, Any], Sequence[bytes]], None]


def limit_memory(size_bytes: int) -> None:
    """Make allocations beyond this size fail in each process. The parent limits the sum: see `watch_memory`."""
    # macOS refuses to set it.
    if sys.platform != "darwin":
        resource.setrlimit(resource.RLIMIT_DATA, (size_bytes, size_bytes))
    limit_shared_memory(size_bytes)


def connect(waiting_max: int) -> tuple[Iterator[Request], Answer]:
    """Return an endless iterator of requests and a function to respond. Reads at most `waiting_max` ahead."""
    respond = take_stdout()
    requests: queue.Queue[Request] = queue.Queue(waiting_max)
    # Use a duplicate: a thread blocked on sys.stdin would abort the interpreter's shutdown after a crash.
    stream = os.fdopen(os.dup(0), "rb")
    # A program that calls `input()`, or a child process of it, must not consume requests.
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    threading.Thread(target=_listen, args=(stream, requests), daemon=True).start()
    return iter(requests.get, None), respond


def take_stdout() -> Answer:
    """Reserve stdout for frames, and return the function that writes them."""
    # Redirect stdout to stderr, so that printed text cannot corrupt the frames.
    frames = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)

    def respond(header: Mapping[str, Any], parts: Sequence[bytes]) -> None:
        frames.write(frame_head(header, parts))
        for part in parts:
            frames.write(part)
        frames.flush()

    return respond


def _listen(stream: BinaryIO, requests: "queue.Queue[Request]") -> None:
    """Read requests in a thread, so that the process exits as soon as its parent is gone, even during work."""
    status = 2
    try:
        while (request := read_request(stream)) is not None:
            requests.put(request)
        status = 0
    except FrameError as error:
        os.write(2, f"{error}\n".encode())
    finally:
        os._exit(status)
