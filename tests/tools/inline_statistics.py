"""Fixtures that decide whether in-process members start a worker process for each study.

Starting the workers is a quarter to a half of the CPU time of a test with a study.
"""

import asyncio

import pytest

from node.analytics.errors import AnalyticsError
from node.analytics.worker.client import WorkerClient
from node.analytics.worker.process import Worker
from node.tables import TableError
from tests.tools.suites.selection import tier_of
from tests.tools.suites.tiers import RELEASE


@pytest.fixture
def inline_statistics(monkeypatch, request):
    """The workers' code runs in this process, except in the release tier and with `statistics_processes`."""
    if tier_of(request.node) != RELEASE and "statistics_processes" not in request.fixturenames:
        monkeypatch.setattr(WorkerClient, "request", _request)


@pytest.fixture
def statistics_processes():
    """Exempts one test from its module's `inline_statistics`."""


async def _request(client, request, parts, reply_type):
    # The daemon's other tasks run while it waits for a process.
    await asyncio.sleep(0)
    worker = vars(client).setdefault("inline", Worker())
    try:
        reply, body = worker.handle(request.model_dump(mode="json"), [bytes(part) for part in parts])
    except (TableError, OSError) as error:
        raise AnalyticsError(str(error)) from error
    return reply, list(body)
