"""Part `script-memory`: the peak memory of `job new` and `job check` for a script with a large model.

The memory is the sum over all of the command's processes, without mapped files. The same script with a tiny model is
the baseline. The script uses SGD, so its own gradients are the only copy of the model that it adds.
"""

import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import psutil

from tests.bench.metrics import BYTES_PER_MB, Metric, ratio
from tests.bench.progress import progress

SCRIPT_MEMORY_METRICS = ("script_new_over_model", "script_check_over_model", "frozen_check_over_model")
MODEL_MB = 560
_WIDTH = 2048
_SAMPLE_S = 0.02
_SCRIPT = f"""\
import sys
import lepton, torch

open(lepton.data_path()).close()
body = torch.nn.Linear({_WIDTH}, int(sys.argv[1])).requires_grad_(sys.argv[2] == "trained")
model = torch.nn.Sequential(body, torch.nn.Linear(body.out_features, 1))
optimizer = torch.optim.SGD(model.parameters(), 1e-6)
inputs = torch.randn(4, {_WIDTH})
evaluate = lambda: {{"loss": model(inputs).square().mean().item()}}
for epoch in lepton.rounds(model, examples=100, evaluate=evaluate, validation_examples=100, default=2):
    optimizer.zero_grad()
    model(inputs).square().mean().backward()
    optimizer.step()
"""


def measure_script_memory(root: Path, model_mb: int) -> list[Metric]:
    """Each of `SCRIPT_MEMORY_METRICS`: the peak above the baseline, over the model's size."""
    (root / "train.py").write_text(_SCRIPT)
    (root / "rows.txt").write_text("unused")
    units = int(model_mb * BYTES_PER_MB) // (4 * _WIDTH)
    idle_new, idle_check = _peaks_mb(root, 1, "trained")
    new, check = _peaks_mb(root, units, "trained")
    _, frozen_check = _peaks_mb(root, units, "frozen")
    peaks = ((new, idle_new), (check, idle_check), (frozen_check, idle_check))
    return [
        ratio(name, peak - idle, model_mb, {"peak_mb": peak, "baseline_mb": idle})
        for name, (peak, idle) in zip(SCRIPT_MEMORY_METRICS, peaks, strict=True)
    ]


def _peaks_mb(root: Path, units: int, mode: str) -> tuple[float, float]:
    progress(f"a {mode} layer of {units:,} units")
    new = _peak_mb(root, "new", "--script=train.py", "--data=rows.txt", "--force", "--", str(units), mode)
    return new, _peak_mb(root, "check", "job.toml", "--data=rows.txt")


def _peak_mb(root: Path, *arguments: str) -> float:
    command = [sys.executable, "-m", "node.cli", "--dir", "member", "job", *arguments]
    peak = 0
    with subprocess.Popen(command, cwd=root, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        parent = psutil.Process(process.pid)
        while process.poll() is None:
            with suppress(psutil.Error):
                sizes = [one.memory_info() for one in (parent, *parent.children(recursive=True))]
                # Only Linux reports the mapped files' share.
                peak = max(peak, sum(size.rss - getattr(size, "shared", 0) for size in sizes))
            time.sleep(_SAMPLE_S)
    if process.returncode:
        raise ValueError(f"lepton job {arguments[0]} failed")
    return peak / BYTES_PER_MB
