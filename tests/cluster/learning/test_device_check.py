"""The device check behind `lepton doctor`, with real workers."""

import json

import pytest
import torch

from node.base.ml.ports import DeviceError
from node.base.types import Digest, OrgId
from node.learning.worker.device_check import DeviceCheck
from node.learning.worker.learner import ProcessLearner

pytestmark = [pytest.mark.skipif(torch.cuda.is_available(), reason="needs a machine without CUDA")]

RECIPE = {
    "label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}],
    "model": {"kind": "logistic"},
    "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.1},
    "seed": 0,
}


async def test_a_missing_device_fails_the_approval_before_the_data_is_read(tmp_path):
    learner = ProcessLearner(OrgId("a"), device="cuda")
    try:
        with pytest.raises(DeviceError, match='sets device = "cuda", but PyTorch'):
            await learner.statistics(Digest(bytes(32)), json.dumps(RECIPE).encode(), tmp_path / "absent.csv")
    finally:
        await learner.close_all()


@pytest.mark.tier("release")
async def test_the_check_reports_a_missing_device():
    report = await DeviceCheck("cuda", None).run(trains=False)

    assert report.device is None
    assert 'sets device = "cuda", but PyTorch' in report.error


@pytest.mark.tier("release")
async def test_two_ranks_match_the_cpu():
    report = await DeviceCheck("auto", None).run(trains=True)

    assert report.tests[-1].name == "two ranks on the CPU"
    assert report.tests[-1].difference < 1e-4
