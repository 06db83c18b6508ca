"""`lepton simulate --quiet` shows the warnings about a script, and gives each site its own data cache."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.tier("release")

SCRIPT = """\
import os, pathlib, tempfile
import torch
import lepton

own = open(lepton.data_path()).read()
for folder in (os.environ["HF_DATASETS_CACHE"], tempfile.gettempdir()):
    cache = pathlib.Path(folder, "cache")
    assert not cache.exists()
    cache.mkdir(parents=True)
model = torch.nn.Linear(128, 128, bias=False)
optimizer = torch.optim.Adam(model.parameters(), lr=2e-5)
for epoch in lepton.rounds(model, examples=100, default=2, keep=optimizer):
    if own == "seeds":
        torch.manual_seed(epoch)
    for _ in range(0 if own == "idle" else 20):
        optimizer.zero_grad()
        model(torch.ones(128)).square().mean().backward()
        optimizer.step()
"""


def test_each_warning_is_printed_once_for_its_site(tmp_path):
    (tmp_path / "train.py").write_text(SCRIPT)
    for site in ("seeds", "idle", "plain", "other"):
        (tmp_path / site).write_text(site)
    data = [f"--data=./{site}" for site in ("seeds", "idle", "plain", "other")]
    command = [sys.executable, "-m", "node.cli", "simulate", "train.py", *data, "--set=aggregation.bits=16", "--quiet"]

    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    lines = result.stderr.splitlines()
    sites = {
        words: sorted(line.split(": ")[1] for line in lines if words in line)
        for words in ("secret seed", "changed no parameter", "Rounding to 16 bits")
    }
    assert [*sites.values()] == [["seeds"], ["idle"], ["other", "plain", "seeds"]], result.stderr
