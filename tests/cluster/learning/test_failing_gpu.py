"""Real workers and simulations on a machine whose PyTorch reports a GPU, but cannot run a kernel on it."""

import pytest
import torch

import lepton
from node.learning.worker import device_check

pytestmark = [pytest.mark.tier("release"), pytest.mark.skipif(torch.cuda.is_available(), reason="needs no CUDA")]

# Every new interpreter imports this. The kernel fails for real, because there is no driver.
SITECUSTOMIZE = """
import os, torch
from node.base import gpus
gpus.visible_gpus = lambda: [gpus.Gpu("0", None)]
gpus.has_nvidia_gpu = lambda root=None: True
gpus.missing_device_files = list
torch.backends.cuda.is_built = lambda: True
torch.cuda.is_available = lambda: os.environ.get("CUDA_VISIBLE_DEVICES") != ""
"""
SCRIPT = """
import os, lepton, torch
model = torch.nn.Linear(1, 1).to("cuda" if torch.cuda.is_available() else "cpu")
optimizer = torch.optim.SGD(model.parameters(), 0.1)
rows = torch.load(lepton.data_path())
for _ in lepton.rounds(model, examples=len(rows)):
    print("on", model.weight.device, "without JIT:", os.environ["TORCH_DISABLE_NATIVE_JIT"])
    optimizer.zero_grad()
    model(rows).square().mean().backward()
    optimizer.step()
"""


@pytest.fixture(autouse=True)
def failing_gpu(tmp_path, monkeypatch):
    (tmp_path / "site").mkdir()
    (tmp_path / "site/sitecustomize.py").write_text(SITECUSTOMIZE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"))


def test_a_simulated_script_that_asks_for_cuda_trains_on_the_cpu(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "train.py").write_text(SCRIPT)
    for site in ("north", "south"):
        torch.save(torch.arange(20.0)[:, None] / 20, f"{site}.pt")

    result = lepton.simulate("train.py", ["north.pt", "south.pt"], rounds=1)

    assert result.notes[0].startswith("The sites train on the CPU, because a test kernel failed on the GPU")
    assert "on cpu without JIT: 1" in capsys.readouterr().out


async def test_doctor_says_why_jobs_train_on_the_cpu(monkeypatch, path_without_bubblewrap):
    # The sandbox would hide the folder of sitecustomize.py.
    monkeypatch.setenv("PATH", str(path_without_bubblewrap))
    monkeypatch.setattr(device_check, "has_nvidia_gpu", lambda: True)

    report = await device_check.DeviceCheck("auto", None).run(trains=False)

    assert report.device.startswith("cpu, although this machine has a GPU")
    assert report.unused_because.startswith("a test kernel failed on the GPU")
