"""What `lepton doctor` reports about the training device."""

from types import SimpleNamespace

import numpy as np
import pytest

from node.app.admin.doctor import Severity
from node.app.admin.doctor.devices import devices
from node.app.admin.doctor.snapshot import DeviceInfo
from node.base.ml.devices import DeviceReport, DeviceTest
from node.learning.worker.device_check import compare

RANKS = DeviceTest("two ranks on the CPU", 0.0)


def compared(*parameters):
    return compare("cuda:0", *(np.float32(values).tobytes() for values in ([5, 5], [5, 6], parameters)))


@pytest.mark.parametrize(
    ("report", "severity", "text"),
    [
        (DeviceReport("cuda (A100)"), Severity.OK, "train on cuda (A100)"),
        (DeviceReport("cpu", unused_because="no /dev/nvidia-uvm"), Severity.WARNING, "no /dev/nvidia-uvm"),
        (DeviceReport(error="built without CUDA"), Severity.PROBLEM, "cannot train: built without CUDA"),
        (DeviceReport("cpu", tests=(RANKS,)), Severity.PROBLEM, "no GPU to test"),
        (DeviceReport("cuda", tests=(compared(5, 6.001), RANKS)), Severity.OK, "train on cuda"),
        (DeviceReport("cuda", tests=(compared(5, 5), RANKS)), Severity.PROBLEM, "differs from the CPU's by 100%"),
    ],
)
def test_the_most_severe_finding(report, severity, text):
    snapshot = SimpleNamespace(devices=DeviceInfo(report, tested_by_daemon=True))

    worst = max(devices(snapshot), key=lambda finding: finding.severity)

    assert worst.severity is severity
    assert text in worst.says
