"""Bounds the body of a worker's reply by its request, and only then reads it. A large trained model is spooled."""

import asyncio
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Protocol

from node.base.buffers.pages import POOLED_BYTES_MIN
from node.base.buffers.storage import Readable, allocator_for, stays_on_disk
from node.base.buffers.views import BLOCK_BYTES, Buffer
from node.base.ml.ports import LearnerError
from node.base.sandbox.framing import BODY_BYTES_MAX, FrameError
from node.learning.worker.messages import AnyRequest, ErrorReply, FinalReply, StartReply, TrainReply

Body = list[Any]
"""A reply's parts as `bytes`, except that the model of a `TrainReply` is any `Readable`."""


class BodySource(Protocol):
    """A process whose last header has been read."""

    async def read_body(self, length: int) -> bytes:
        """The next bytes of the body."""
        ...

    async def read_into(self, buffer: memoryview) -> None:
        """Fill the whole buffer with the next bytes of the body."""
        ...


class SpoolError(LearnerError):
    """This member's disk has failed, and not the worker."""


async def read_parts(
    source: BodySource, reply: ErrorReply | FinalReply, request: AnyRequest, sent: Sequence[Buffer], folder: Path | None
) -> Body:
    """`sent` are the request's parts, and `folder` is for a spool. Also raises `FrameError` and `SpoolError`."""
    lengths: Sequence[int] = reply.parts
    # Only a command asks for a start file, whose size nothing but its program determines.
    if not isinstance(reply, StartReply) and sum(lengths) > BODY_BYTES_MAX + len(sent[-1]):
        raise FrameError("the frame is larger than allowed")
    body: Body = []
    if isinstance(reply, TrainReply):
        # The last part of a `train` request is the base model.
        if lengths[0] != len(sent[-1]):
            raise FrameError(f"the new model has {lengths[0]} bytes, but the base model has {len(sent[-1])}")
        if lengths[1:] and not request.has_local:
            raise FrameError("only a training script may return more than the new model")
        body.append(await _read_model(source, lengths[0], folder))
    return body + [await source.read_body(length) for length in lengths[len(body) :]]


async def _read_model(source: BodySource, length: int, folder: Path | None) -> Readable:
    if length < POOLED_BYTES_MIN and not stays_on_disk(length):
        return await source.read_body(length)
    folder = folder or Path(tempfile.gettempdir())
    with _disk_errors(folder):
        model = await asyncio.to_thread(allocator_for(length, folder), length)
    if isinstance(model, memoryview):
        await source.read_into(model)
        return model
    buffer = memoryview(bytearray(BLOCK_BYTES))
    for start in range(0, length, BLOCK_BYTES):
        block = buffer[: length - start]
        await source.read_into(block)
        with _disk_errors(folder):
            await asyncio.to_thread(model.__setitem__, slice(start, start + len(block)), block)
    return model


@contextmanager
def _disk_errors(folder: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise SpoolError(f"Cannot store the trained model in {folder}: {error.strerror}. Check that disk.") from error
