"""Allocating and measuring GPUs, which are mocks."""

import asyncio
import sys
from types import SimpleNamespace

import pytest

from node.base.gpus import Gpu
from node.base.work import Resources, WorkError, WorkProgram, WorkRange
from node.edge.compute.gpu_locks import lock_gpus
from node.edge.compute.local import LocalEngine
from node.edge.compute.meter import Meter

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="tasks use GPUs only on Linux")

SOURCE = "import os\ndef run(item, data, config):\n    return os.environ['CUDA_VISIBLE_DEVICES']"
WORK = WorkRange(WorkProgram("test", SOURCE), [0], needs=Resources(1, 200 << 20, 1))


@pytest.fixture
def gpus(tmp_path):
    return [Gpu(name, tmp_path / f"nvidia{name}") for name in "23"]


async def test_two_engines_on_one_machine_take_different_gpus_and_release_them(gpus):
    engines = [LocalEngine(Resources(2, 1 << 30, 2), needs_sandbox=lambda _: False, gpus=gpus) for _ in range(2)]
    results = []

    try:
        await asyncio.gather(*(engine.run(WORK, results.append) for engine in engines))
    finally:
        for engine in engines:
            await engine.close()

    assert sorted(result.value for result in results) == ["2", "3"]
    async with asyncio.timeout(0):
        (await lock_gpus(gpus, 2)).release()


async def test_an_item_waits_for_all_of_its_gpus_without_holding_any(gpus):
    first = await lock_gpus(gpus, 1)
    waiting = asyncio.create_task(lock_gpus(gpus, 2))
    await asyncio.sleep(0)
    second = await lock_gpus(gpus, 1)
    assert (first.gpus, second.gpus, waiting.done()) == (gpus[:1], gpus[1:], False)

    first.release()
    second.release()

    both = await waiting
    assert both.gpus == gpus
    both.release()


async def test_a_program_that_fails_to_load_releases_its_gpu(gpus):
    engine = LocalEngine(Resources(1, 1 << 30, 1), needs_sandbox=lambda _: False, gpus=gpus)

    with pytest.raises(WorkError, match="ZeroDivisionError"):
        await engine.run(WorkRange(WorkProgram("test", "1 / 0"), [0], needs=WORK.needs), print)

    async with asyncio.timeout(0):
        (await lock_gpus(gpus, 2)).release()


def test_a_gpu_in_mig_mode_does_not_stop_the_measurement(monkeypatch):
    class NVMLError(Exception):
        pass

    def utilization(index):
        if index == 0:
            raise NVMLError("Not Supported")
        return SimpleNamespace(gpu=50)

    nvml = SimpleNamespace(
        NVMLError=NVMLError,
        nvmlInit=lambda: None,
        nvmlDeviceGetCount=lambda: 2,
        nvmlDeviceGetHandleByIndex=lambda index: index,
        nvmlDeviceGetUtilizationRates=utilization,
        nvmlDeviceGetMemoryInfo=lambda _index: SimpleNamespace(used=7),
    )
    monkeypatch.setitem(sys.modules, "pynvml", nvml)

    assert Meter().measure([]).machine.gpus == ((0.0, 7), (0.5, 7))
