"""A machine whose PyTorch finds a GPU, on which the test kernel of `node.base.gpu_probe` runs or fails."""

import os

import torch

from node.base import gpu_probe
from node.base.gpus import VISIBLE_VARIABLE, Gpu
from node.learning.script import devices as script_devices

NO_KERNEL_IMAGE = "CUDA error: no kernel image is available for execution on the device"
WORKING = "from unittest.mock import Mock\nones = Mock()"
V100 = f"raise RuntimeError('{NO_KERNEL_IMAGE}\\nCUDA kernel errors might be asynchronously reported')"


def install_gpu(monkeypatch, folder, module):
    """`module` is the source of the `torch` that the probe's process imports."""
    (folder / "probe").mkdir()
    (folder / "probe/torch.py").write_text(module)
    monkeypatch.setenv("PYTHONPATH", str(folder / "probe"))
    for name in (gpu_probe.RESULT_VARIABLE, VISIBLE_VARIABLE):
        # `delenv` alone would not undo what the test sets.
        monkeypatch.setenv(name, "")
        monkeypatch.delenv(name)
    monkeypatch.setattr(gpu_probe, "visible_gpus", lambda: [Gpu("0", None)])
    monkeypatch.setattr(script_devices, "may_have_gpu", lambda: True)
    monkeypatch.setattr(torch.backends.cuda, "is_built", lambda: True)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: os.environ.get(VISIBLE_VARIABLE) != "")
