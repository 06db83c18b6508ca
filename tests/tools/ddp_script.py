"""A script with plain `DistributedDataParallel` for tests, and its run under `torchrun`."""

import os
import subprocess
import sys
from pathlib import Path

from tests.tools.scripts import NET

SCRIPT = """\
import os
import time

import torch
import torch.distributed as dist
from torch import nn
from torch.nn.parallel import DistributedDataParallel
from torch.utils.data import DataLoader, DistributedSampler, TensorDataset

import lepton
from net import Net

rank = int(os.environ["LOCAL_RANK"])
dist.init_process_group("gloo")
torch.manual_seed(7 + rank)
inputs, targets = torch.load(os.path.join(lepton.data_path(default="scans"), "rows.pt"))
dataset = TensorDataset(inputs[60:], targets[60:])
torch.save(lepton.sum("classes", torch.bincount(targets)), f"classes-rank-{rank}.pt")
sampler = DistributedSampler(dataset)
loader = DataLoader(dataset, batch_size=5, sampler=sampler)
model = DistributedDataParallel(Net())
optimizer = torch.optim.SGD(model.parameters(), lr=0.1, momentum=0.9)


def validate():
    own = slice(rank, 60, dist.get_world_size())
    total = nn.functional.cross_entropy(model.module(inputs[own]), targets[own], reduction="sum").detach()
    dist.all_reduce(total)
    return {"val_loss": total / 60} if rank == 0 else None


for epoch in LOOP:
    while epoch == 1 and os.path.exists("pause"):
        open("paused", "w").close()
        time.sleep(0.05)
    sampler.set_epoch(epoch)
    for x, y in loader:
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
    torch.save(model.module.state_dict(), f"after-{epoch}-rank-{rank}.pt")
if rank == 0:
    torch.save(model.module.state_dict(), "final.pt")
dist.destroy_process_group()
"""
LOOP = (
    "lepton.rounds(model, examples=len(dataset), evaluate=validate, validation_examples=60, default=3, "
    "keep=[optimizer])"
)


def write_ddp_script(folder: Path, loop: str = LOOP) -> Path:
    folder.mkdir(parents=True)
    (folder / "net.py").write_text(NET)
    (folder / "train.py").write_text(SCRIPT.replace("LOOP", loop))
    return folder / "train.py"


def torchrun(script: Path, ranks: int) -> None:
    """Run the script in its folder."""
    rendezvous = ["--rdzv-backend=c10d", "--rdzv-endpoint=127.0.0.1:0", "--local-addr=127.0.0.1"]
    command = [sys.executable, "-m", "torch.distributed.run", f"--nproc-per-node={ranks}", *rendezvous, str(script)]
    environment = {**os.environ, "GLOO_SOCKET_IFNAME": "lo" if sys.platform == "linux" else "lo0"}
    subprocess.run(command, cwd=script.parent, env=environment, check=True)
