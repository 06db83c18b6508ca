"""The memory limit of a task's program, without the sandbox.

tests/external/sandbox/test_memory.py repeats this inside it.
"""

import asyncio
import os
import sys

import psutil
import pytest

from node.base.machine import memory_file, seal_memory_file
from node.base.work import Resources, WorkError
from node.edge.compute.local import LocalEngine
from tests.cluster.compute.memory_cases import EXCEEDED, TOO_MUCH, WITHIN_LIMIT, run_limited

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="shared memory is measured only on Linux")


@pytest.fixture
async def engine():
    engine = LocalEngine(Resources(1, 1 << 30), needs_sandbox=lambda _program: False)
    yield engine
    await engine.close()


@pytest.mark.parametrize("body", TOO_MUCH.values(), ids=TOO_MUCH)
async def test_a_program_over_its_limit_is_stopped(engine, body):
    assert (await run_limited(engine, f"{body}; time.sleep(600)")).failure == EXCEEDED


@pytest.mark.parametrize("body", WITHIN_LIMIT.values(), ids=WITHIN_LIMIT)
async def test_memory_counts_once_and_only_if_it_is_used(engine, body):
    assert (await run_limited(engine, f"{body}; time.sleep(0.3)")).failure is None


@pytest.mark.parametrize("mib", [101, 400, 4096])
async def test_a_shared_mapping_larger_than_the_limit_fails_at_once(engine, mib):
    assert "Cannot allocate memory" in (await run_limited(engine, f"mmap.mmap(-1, {mib} * MIB).close()")).failure


@pytest.mark.parametrize("body", ["bytearray(150 * MIB)", "bytes(5000 * MIB)", "mmap.mmap(-1, 101 * MIB, flags=2)"])
async def test_a_private_allocation_larger_than_the_limit_fails_at_once_and_names_it(engine, body):
    assert "the allocation exceeds the memory limit of 100 MiB" in (await run_limited(engine, body)).failure


async def test_reserved_addresses_do_not_count(engine):
    assert (await run_limited(engine, "mmap.mmap(-1, 5000 * MIB, flags=mmap.MAP_PRIVATE, prot=0)")).failure is None


async def test_system_v_shared_memory_is_unavailable(engine):
    body = "libc = ctypes.CDLL(None); made = libc.shmget(0, MIB, 0o600); libc.shmctl(made, 0, None); return made"

    assert (await run_limited(engine, body)).value == -1


async def test_an_item_cannot_finish_between_two_measurements(engine):
    assert (await run_limited(engine, "[shared(40) for _ in range(4)]; time.sleep(0.05)")).failure == EXCEEDED


async def test_the_limit_holds_during_the_import(engine):
    with pytest.raises(WorkError, match=EXCEEDED):
        await run_limited(engine, "pass", at_import="memfd(160); time.sleep(600)")


async def test_the_limit_holds_between_items(engine, monkeypatch, tmp_path):
    monkeypatch.setattr("node.edge.compute.local.IDLE_S", 3600)
    gate = tmp_path / "gate"
    gate.touch()
    body = "threading.Thread(target=lambda: (wait_for_content(data), memfd(160))).start()"
    assert (await run_limited(engine, body, data=gate)).failure is None
    ((_, pid),) = engine.processes()

    gate.write_text("open")
    async with asyncio.timeout(60):
        while psutil.pid_exists(pid):  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    assert (await run_limited(engine, "return 1")).value == 1


async def test_a_decrypted_dataset_does_not_count(engine, tmp_path):
    descriptor = memory_file("rows")
    try:
        os.posix_fallocate(descriptor, 0, 160 << 20)
        seal_memory_file(descriptor)
        (tmp_path / "rows").symlink_to(f"/proc/{os.getpid()}/fd/{descriptor}")
        body = "rows = mmap.mmap(os.open(data, 0), 0, prot=mmap.PROT_READ); time.sleep(0.3); return rows.find(b'x')"

        assert (await run_limited(engine, body, data=tmp_path / "rows")).value == -1
    finally:
        os.close(descriptor)


async def test_the_kernel_would_kill_the_program_before_the_daemon(engine):
    assert (await run_limited(engine, "return int(open('/proc/self/oom_score_adj').read())")).value == 1000
