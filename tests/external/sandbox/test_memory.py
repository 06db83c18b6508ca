"""The memory limit inside the sandbox: the tests of tests/cluster/compute/test_memory.py, and its own tmpfs."""

import pytest

from node.base.work import Resources
from node.edge.compute.local import LocalEngine
from tests.cluster.compute.memory_cases import EXCEEDED, run_limited
from tests.cluster.compute.test_memory import *  # noqa: F403


@pytest.fixture
async def engine():
    engine = LocalEngine(Resources(1, 1 << 30))
    yield engine
    await engine.close()


@pytest.mark.parametrize("folder", ["/tmp", "/dev/shm"])
async def test_closed_files_in_a_tmpfs_count(engine, folder):
    body = f"fill(open('{folder}/much', 'wb'), 160).close(); time.sleep(600)"

    assert (await run_limited(engine, body)).failure == EXCEEDED


async def test_a_mapped_file_in_a_tmpfs_counts_once(engine):
    body = "rows = mmap.mmap(fill(open('/dev/shm/some', 'w+b'), 50).fileno(), 0); rows.find(b'x'); time.sleep(0.3)"

    assert (await run_limited(engine, body)).failure is None


async def test_orphaned_processes_count(engine):
    body = "[child(lambda: (os.setsid(), child(lambda: shared(40)), os._exit(0))) for _ in range(4)]; time.sleep(600)"

    assert (await run_limited(engine, body)).failure == EXCEEDED
