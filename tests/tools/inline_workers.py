"""Does the work of a daemon's threads and worker processes on its event loop, with their real code."""

import json
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any
from unittest.mock import Mock, patch

from node.analytics.worker import process as statistics
from node.analytics.worker.client import WorkerClient
from node.learning.worker import messages
from node.learning.worker import process as training
from node.learning.worker.local import LocalWorker
from tests.tools.virtual_time import InlineExecutor


@contextmanager
def inline_workers() -> Iterator[None]:
    """While this is active, no worker process starts, and no thread of a pool or of SQLite."""
    with (
        patch.object(WorkerClient, "request", _statistics),
        inline_training(),
        patch.object(ThreadPoolExecutor, "submit", InlineExecutor.submit),
        patch.multiple("aiosqlite.core", SimpleQueue=_SqliteQueue, Thread=Mock()),
    ):
        yield


def inline_training():
    """A context in which no training worker starts."""
    return patch.object(LocalWorker, "_request", _training)


class _SqliteQueue:
    def put_nowait(self, item) -> None:
        future, function = item
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)


async def _statistics(client: WorkerClient, request, parts, reply_type):
    worker = vars(client).setdefault("inline", statistics.Worker())
    reply, body = worker.handle(request.model_dump(mode="json"), parts)
    return reply, list(body)


async def _training(local: LocalWorker, request, parts, reply_type, progress, data):
    replies: list[tuple[Mapping[str, Any], Sequence[bytes]]] = vars(local).setdefault("replies", [])
    worker = vars(local).setdefault("inline", training.Worker(lambda *reply: replies.append(reply)))
    worker.serve({**request.model_dump(), "data": str(data)}, list(parts))
    header, body = replies.pop()
    replies.clear()
    sizes = [memoryview(part).nbytes for part in body]
    reply = messages.read_reply(json.dumps({**header, "parts": sizes}).encode(), sum(sizes), reply_type)
    return reply, [bytes(part) for part in body]
