"""Part `simulate`: the CPU time of `lepton simulate` with 20 sites, over that of a plain FedAvg loop in one process.

Both train the same small CNN on one thread, and both times include the imports and all child processes. They take
turns, after a short run that fills a bytecode cache, as an installation does.
"""

import os
import resource
import statistics
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress

SITES = 20
ROWS = 600
"""Per site, of which 100 are for validation. With its 28 x 28 images, that is a fifth of MNIST."""
ROUNDS = 10
TURNS = 1
_COMMON = """\
import sys

import numpy as np
import torch
from torch import nn
from torch.utils.data import DataLoader, TensorDataset


class Site:
    def __init__(self, path):
        data = np.load(path)
        self.x, self.y = torch.tensor(data["x"]), torch.tensor(data["y"])
        self.loader = DataLoader(TensorDataset(self.x[100:], self.y[100:]), batch_size=32, shuffle=True)
        torch.manual_seed(0)
        self.model = nn.Sequential(
            nn.Conv2d(1, 16, 5), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(16, 32, 5), nn.ReLU(), nn.MaxPool2d(2),
            nn.Flatten(), nn.Linear(512, 64), nn.ReLU(), nn.Linear(64, 10),
        )
        self.optimizer = torch.optim.SGD(self.model.parameters(), lr=0.05)

    def train(self):
        for x, y in self.loader:
            self.optimizer.zero_grad()
            nn.functional.cross_entropy(self.model(x), y).backward()
            self.optimizer.step()

    @torch.no_grad()
    def validate(self):
        return {"loss": nn.functional.cross_entropy(self.model(self.x[:100]), self.y[:100]).item()}


"""
_SCRIPT = """\
import lepton

site = Site(lepton.data_path())
for _ in lepton.rounds(site.model, examples=len(site.x) - 100, evaluate=site.validate, validation_examples=100):
    site.train()
"""
_LOOP = """\
sites = [Site(path) for path in sys.argv[2:]]
for _ in range(int(sys.argv[1])):
    for site in sites:
        print(site.validate())
        site.train()
    states = [site.model.state_dict() for site in sites]
    mean = {name: torch.stack([state[name] for state in states]).mean(0) for name in states[0]}
    for site in sites:
        site.model.load_state_dict(mean)
print([site.validate() for site in sites])
"""


def measure_simulation(root: Path, seed: int, turns: int = TURNS) -> list[Metric]:
    """The ratio of the median CPU times."""
    (root / "train.py").write_text(_COMMON + _SCRIPT)
    (root / "loop.py").write_text(_COMMON + _LOOP)
    generator, files = np.random.default_rng(seed), [f"site-{at:02}.npz" for at in range(SITES)]
    patterns = generator.normal(size=(10, 1, 28, 28))
    for file in files:
        labels = generator.integers(10, size=ROWS)
        np.savez(
            root / file, x=(patterns[labels] / 4 + generator.normal(size=(ROWS, 1, 28, 28))).astype("f4"), y=labels
        )
    environment = {**os.environ, "OMP_NUM_THREADS": "1", "PYTHONDONTWRITEBYTECODE": ""}
    environment["PYTHONPYCACHEPREFIX"] = str(root / "bytecode")

    def both(rounds: int, sites: Sequence[str]) -> list[float]:
        progress(f"{len(sites)} sites")
        simulate = ["-m", "node.cli", "simulate", "train.py", f"--rounds={rounds}", *(f"--data={one}" for one in sites)]
        return [_cpu_s(words, root, environment) for words in (simulate, ["loop.py", str(rounds), *sites])]

    both(1, files[:2])
    simulate_s, loop_s = map(statistics.median, zip(*(both(ROUNDS, files) for _ in range(turns)), strict=True))
    return [ratio("simulate_over_loop", simulate_s, loop_s, {"simulate_cpu_s": simulate_s, "loop_cpu_s": loop_s})]


def _cpu_s(arguments: Sequence[str], folder: Path, environment: Mapping[str, str]) -> float:
    """A simulation waits for each process that has worked, so all of their times reach this one."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run([sys.executable, *arguments], stdout=subprocess.DEVNULL, cwd=folder, env=environment, check=True)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
