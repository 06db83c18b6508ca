"""`lepton simulate --quiet` shows the warnings about a script, and gives each site its own data cache."""

import json
import subprocess
import sys

import pytest

from tests.cluster.learning.test_script_checks import run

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
    command = [sys.executable, "-m", "node.cli", "simulate", "train.py", *data, "--quiet"]

    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert result.returncode == 0, result.stderr
    lines = result.stderr.splitlines()
    sites = {
        words: sorted(line.split(": ")[1] for line in lines if words in line)
        for words in ("secret seed", "changed no parameter")
    }
    assert [*sites.values()] == [["seeds"], ["idle"]], result.stderr


EMBEDDINGS = """\
import torch
import lepton

model = torch.nn.Sequential(torch.nn.Embedding(ROWS, 64, padding_idx=0), torch.nn.Linear(64, 64))
optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
for epoch in lepton.rounds(model, examples=100, default=2):
    optimizer.zero_grad()
    model(torch.arange(100)).square().mean().backward()
    optimizer.step()
"""


@pytest.mark.parametrize(
    ("rows", "setting", "warns"), [(40_000, "", True), (40_000, "bits = 32", False), (100, "", False)]
)
def test_job_check_warns_if_a_padding_row_would_get_noise(tmp_path, rows, setting, warns):
    (tmp_path / "train.py").write_text(EMBEDDINGS.replace("ROWS", str(rows)))
    (tmp_path / "site").touch()
    run(tmp_path, "job", "new", "--script=train.py", "--data=./site")
    job = tmp_path / "job.toml"
    assert "max_update" not in job.read_text()
    job.write_text(job.read_text().replace('secure = "auto"', f'secure = "auto"\n{setting}'))

    notes = json.loads(run(tmp_path, "job", "check", "job.toml", "--data=./site", "--json").stdout)["notes"]

    assert any("exact zeros in 0.weight, as pruning" in note for note in notes) == warns
