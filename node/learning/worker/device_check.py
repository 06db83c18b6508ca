"""Finds out which devices a sandboxed worker gets, and tests them. This module must not import torch or pyarrow.

The test is one round of a small job, through the same requests as any other job. The CPU's update is the reference.
"""

import asyncio
import json
import sys
import tempfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np

from node.base.gpus import has_nvidia_gpu
from node.base.machine import usable_cores
from node.base.ml.devices import DeviceReport, DeviceTest
from node.base.ml.ports import LearnerError, PreparedModel, Trained
from node.base.types import Digest, OrgId
from node.learning.spec.modelfile import start_of
from node.learning.worker.learner import ProcessLearner
from node.learning.worker.messages import DevicesReply, DevicesRequest

DIFFERENCE_MAX: Final = 0.02
"""Relative to the update's norm. cuDNN computes in TF32 by default, which has about three decimal digits."""
TEST_TIMEOUT_S: Final = 60.0
CONCURRENT_TESTS_MAX: Final = 4
OUTPUT_LINES_MAX: Final = 3
_JOB: Final = Digest(bytes(32))
_ORG: Final = OrgId("here")
# A convolution and an LSTM load cuDNN, and the linear layer cuBLAS.
_SOURCE: Final = """
import torch
from torch import nn

class Model(nn.Module):
    def __init__(self):
        super().__init__()
        self.convolution, self.lstm, self.head = nn.Conv1d(4, 8, 3), nn.LSTM(8, 8), nn.Linear(8, 1)

    def forward(self, inputs):
        return self.head(self.lstm(self.convolution(inputs).permute(2, 0, 1))[0][-1])

def build_model(config):
    return Model()

def load_data(path, config):
    inputs = torch.randn(80, 4, 6, generator=torch.Generator().manual_seed(0))
    return inputs, (inputs[:, 0].sum(1) > 0).float()
"""
_RECIPE: Final = {
    "label": "label",
    "model": {"kind": "program", "source": _SOURCE},
    "training": {"epochs": 1, "batch_rows": 20, "optimiser": "sgd", "learning_rate": 0.5},
    "seed": 0,
    "reproducible": True,
}


@dataclass(frozen=True, slots=True)
class DeviceCheck:
    """Checks the devices under a member's `[learning]` settings, and the restrictions of the calling process."""

    device: str
    memory_mb: int | None

    async def run(self, trains: bool) -> DeviceReport:
        """Find the device that jobs get. With `trains`, also test every GPU, and two ranks."""
        if not trains and (self.device == "cpu" or (self.device == "auto" and not _may_have_gpu())):
            # Starting a worker takes seconds.
            return DeviceReport(device="cpu")
        try:
            # With `device = "cpu"`, the sandbox would get no GPU to test.
            devices = await self._list("auto" if self.device == "cpu" else self.device)
            tests = await self._test_all(devices.gpus) if trains else ()
        except LearnerError as error:
            return DeviceReport(error=str(error))
        device = "cpu" if self.device == "cpu" else devices.device
        return DeviceReport(device=device, unused_because=devices.unused_because, tests=tests)

    async def _list(self, device: str) -> DevicesReply:
        learner = self._learner(device)
        try:
            async with asyncio.timeout(TEST_TIMEOUT_S):
                return (await learner.call(_JOB, DevicesRequest(), [json.dumps(_RECIPE).encode()], DevicesReply))[0]
        except TimeoutError as error:
            raise LearnerError(f"PyTorch did not list the devices within {TEST_TIMEOUT_S:g} s.") from error
        finally:
            await learner.close_all()

    async def _test_all(self, gpus: dict[str, str]) -> tuple[DeviceTest, ...]:
        cases = [(name, device, 1) for device, name in gpus.items()]
        cases.append(("two ranks on GPUs", "cuda", 2) if len(gpus) > 1 else ("two ranks on the CPU", "cpu", 2))
        slots = asyncio.Semaphore(min(CONCURRENT_TESTS_MAX, usable_cores()))
        with tempfile.NamedTemporaryFile(prefix="lepton-doctor-", suffix=".bin") as file:
            data = Path(file.name)
            model, expected = await self._reference(data)

            async def test(name: str, device: str, workers: int) -> DeviceTest:
                async with slots:
                    return await self._test(name, device, workers, model, data, expected)

            return tuple(await asyncio.gather(*(test(*case) for case in cases)))

    async def _reference(self, data: Path) -> tuple[PreparedModel, Trained]:
        learner = self._learner("cpu")
        try:
            start = await learner.start(_JOB, json.dumps(_RECIPE).encode())
            recipe = json.dumps({**_RECIPE, "start": start_of(start).model_dump(mode="json")}).encode()
            statistics = await learner.statistics(_JOB, recipe, data)
            model = await learner.prepare(_JOB, recipe, {_ORG: statistics.blob}, start)
            return model, await _train(learner, model, data)
        finally:
            await learner.close_all()

    async def _test(
        self, name: str, device: str, workers: int, model: PreparedModel, data: Path, expected: Trained
    ) -> DeviceTest:
        log: list[str] = []
        learner = self._learner(device, workers=workers, output=lambda _job, lines: log.extend(lines))
        try:
            async with asyncio.timeout(TEST_TIMEOUT_S):
                trained = await _train(learner, model, data)
        except TimeoutError:
            return DeviceTest(name, error=f"training did not finish within {TEST_TIMEOUT_S:g} s")
        except LearnerError as error:
            return DeviceTest(name, error=_with_output(str(error), log))
        finally:
            await learner.close_all()
        # The fallback to one process gives the right result too.
        for index, line in enumerate(log):
            if line.startswith(f"Training on {workers} workers failed"):
                return DeviceTest(name, error=_with_output(line.partition(": ")[2], log[:index]))
        return compare(name, bytes(model.initial), bytes(expected.parameters[:]), bytes(trained.parameters[:]))

    def _learner(self, device: str, **options: Any) -> ProcessLearner:
        # The program is Lepton's own, so it may run where there is no sandbox, as built-in models do.
        return ProcessLearner(_ORG, device=device, memory_mb=self.memory_mb, unconfined=True, **options)


def compare(name: str, base: bytes, expected: bytes, actual: bytes) -> DeviceTest:
    """Compare a device's parameters after the round with the CPU's."""
    start, on_cpu, on_device = map(partial(np.frombuffer, dtype="<f4"), (base, expected, actual))
    difference = float(np.linalg.norm(on_device - on_cpu) / np.linalg.norm(on_cpu - start))
    error = None if difference <= DIFFERENCE_MAX else f"its update differs from the CPU's by {difference:.0%}"
    return DeviceTest(name, difference, error)


async def _train(learner: ProcessLearner, model: PreparedModel, data: Path) -> Trained:
    return await learner.train(_JOB, model.preprocessing, data, 1, model.initial, lambda _line: None)


def _with_output(error: str, log: list[str]) -> str:
    """After a crash, only the worker's output has the cause."""
    lines = [line.strip() for line in log if line.strip()][-OUTPUT_LINES_MAX:]
    return f"{error} Last output: {' '.join(lines)}" if lines else error


def _may_have_gpu() -> bool:
    return sys.platform == "darwin" or has_nvidia_gpu() or Path("/dev/kfd").exists()
