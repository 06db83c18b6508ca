"""Parts `mlp-...`: the model that `job new` drafts by default, on a generated table of 100,000 rows (`--count`).

`mlp_job_over_pytorch`: the CPU time of a whole job on four daemons, over that of centralized PyTorch, which trains two
hidden layers of 64 units for five epochs. `mlp_check_over_pytorch` is the same for `lepton job check` on all rows.
"""

import asyncio
from pathlib import Path

from tests.bench.metrics import Metric
from tests.bench.whole_tables import LABEL, centralized, over_centralized, run_lepton, whole_job, write_patients

_PYTORCH = """
import torch
from torch import nn
torch.manual_seed(seed)
x, targets = torch.tensor(((x - x.mean()) / x.std()).fillna(0).values), torch.tensor(y.values).float()
network = nn.Sequential(nn.Linear(x.shape[1], 64), nn.ReLU(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 1))
optimizer = torch.optim.Adam(network.parameters(), 3e-3)
for _ in range(5):
    for rows in torch.randperm(cut).split(256):
        optimizer.zero_grad()
        nn.functional.binary_cross_entropy_with_logits(network(x[rows])[:, 0], targets[rows]).backward()
        optimizer.step()
scores = network(x[cut:]).detach()[:, 0]
"""


async def measure_mlp_job(root: Path, rows: int, seed: int) -> list[Metric]:
    """`mlp_job_over_pytorch`. Installs pandas."""
    table = await asyncio.to_thread(write_patients, root / "patients.csv", rows, seed)
    job = await whole_job(root, rows, seed)
    baseline = await asyncio.to_thread(centralized, table, seed, _PYTORCH, "history")
    return [over_centralized("mlp_job_over_pytorch", job, baseline)]


def measure_mlp_check(root: Path, rows: int, seed: int) -> list[Metric]:
    """`mlp_check_over_pytorch`. Installs pandas."""
    table = write_patients(root / "patients.csv", rows, seed)
    run_lepton(root, "job", "new", table, "--label", LABEL, "--out", "job.toml")
    check = run_lepton(root, "job", "check", "job.toml", "--data", table)
    return [over_centralized("mlp_check_over_pytorch", check, centralized(table, seed, _PYTORCH, "history"))]
