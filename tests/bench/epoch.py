"""`epoch_over_pytorch`: a round of one epoch in Lepton's training loop, over a plain PyTorch loop.

Both train the same small convolutional network with SGD, on the same `Dataset` of 2,048 images with random flips, in
batches of 32 on one thread. Lepton's time includes loading and storing the parameters. The two alternate in one
process, and the metric is the ratio of their median CPU times.
"""

import asyncio
import json
import os
import statistics
import sys
import time
from pathlib import Path

from tests.bench.metrics import Metric, ratio

REPEATS = 9
BATCH_ROWS = 32
LEARNING_RATE = 0.05
PROGRAM = """
import torch
from torch import nn

class Images(torch.utils.data.Dataset):
    def __init__(self):
        self.images = torch.randn(2048, 1, 28, 28)

    def __len__(self):
        return len(self.images)

    def __getitem__(self, index):
        image = self.images[index]
        return image.flip(-1) if torch.rand(()) < 0.5 else image, index % 2

def load_data(path, config):
    return Images()

def build_model(config):
    return nn.Sequential(nn.Conv2d(1, 8, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Flatten(), nn.Linear(8 * 13 * 13, 2))
"""


async def measure_epoch() -> list[Metric]:
    """Measure in a process of its own, so that the benchmark's process does not load torch."""
    code = f"import json, {__name__} as epoch; print(json.dumps(epoch.median_seconds()))"
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", code, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    raw = json.loads(output)
    return [ratio("epoch_over_pytorch", raw["lepton_s"], raw["pytorch_s"], raw)]


def median_seconds() -> dict[str, float]:
    """The median CPU time of an epoch in each loop."""
    import torch

    from node.base.types import OrgId
    from node.learning.data.examples import read_rows
    from node.learning.data.features import statistics_of, training_data
    from node.learning.program.modules import build
    from node.learning.spec.job import JobSpec
    from node.learning.spec.recipe import FILES_VARIABLE
    from node.learning.spec.statistics import combine
    from node.learning.training.initial_model import prepare_from
    from node.learning.training.local import train_rounds
    from node.learning.training.start_model import with_start_file

    os.environ[FILES_VARIABLE] = os.curdir
    torch.set_num_threads(1)
    fields = {
        "label": {"kind": "categorical", "name": "parity", "categories": ["even", "odd"]},
        "model": {"kind": "program", "source": PROGRAM},
        "training": {"epochs": 1, "batch_rows": BATCH_ROWS, "optimiser": "sgd", "learning_rate": LEARNING_RATE},
        "seed": 0,
    }
    recipe, start = with_start_file(JobSpec.parse(json.dumps(fields).encode()).recipe)
    rows = read_rows(recipe, Path(), labelled=True)
    plan, parameters = prepare_from(recipe, combine(recipe, {OrgId("a"): statistics_of(recipe, rows)}), start)
    features, labels, _ = training_data(plan, rows)
    rounds = train_rounds(plan, parameters, features, labels, REPEATS + 1)
    model = build(recipe)
    loader = torch.utils.data.DataLoader(rows.examples.dataset, BATCH_ROWS, shuffle=True)
    optimizer = torch.optim.SGD(model.parameters(), LEARNING_RATE)

    def plain_epoch() -> None:
        for images, targets in loader:
            optimizer.zero_grad()
            torch.nn.functional.cross_entropy(model(images), targets).backward()
            optimizer.step()

    seconds: dict[str, list[float]] = {"lepton_s": [], "pytorch_s": []}
    for _ in range(REPEATS + 1):
        for name, epoch in (("lepton_s", lambda: next(rounds)), ("pytorch_s", plain_epoch)):
            started = time.process_time()
            epoch()
            seconds[name].append(time.process_time() - started)
    # The first epoch of each warms up.
    return {name: statistics.median(times[1:]) for name, times in seconds.items()}
