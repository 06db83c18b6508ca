"""Part `slow-member`: how much sooner a job with a time limit reaches the loss of the same job without one.

Four daemons train an MLP with secure aggregation. Their ten classes are drawn from Dirichlet(0.5), so their data is not
IID. A step waits instead of computing, as for a GPU, so that the members don't compete for the cores. One member's
steps take three times as long, and the limit is what the others need for all of theirs.

`timed_over_fixed`: the target is the lowest loss of the job without a limit, on test rows from all members. The metric
is the ratio of the two jobs' times until a model has that loss, by the ledger, from the opening of round 1. The default
rounds end before the loss has converged, and take about three minutes.
"""

import asyncio
import json
from pathlib import Path

import numpy as np

from node.app.folder.settings import Folder
from node.app.practice.plan import Share
from node.app.practice.processes import ClusterError, ProcessCluster
from node.engine.training.files import read_metrics
from tests.bench.metrics import Metric, ratio
from tests.bench.training import read_records, train_federated

ROUNDS = 8
"""Of the job without a limit. The other has twice as many, which take about two thirds of that time."""
STEP_S = {"north": 0.05, "east": 0.05, "south": 0.05, "west": 0.15}
STEPS, STEPS_MIN = 60, 10
ROWS, TEST_ROWS, COLUMNS, CLASSES = 2_400, 500, 32, 10
PROGRAM = """
import time

import numpy as np
import torch
from torch import nn

site = {}

def build_model(config):
    return nn.Sequential(nn.Linear(32, 64), nn.ReLU(), nn.Linear(64, config["outputs"]))

def load_data(path, config):
    site.update(np.load(path))
    return site["inputs"], site["labels"]

def loss(model, batch):
    if model.training:
        time.sleep(float(site["step_s"]))
    return nn.functional.cross_entropy(model(batch[0]), batch[1])

def evaluate(model, batches, config):
    inputs, labels = torch.from_numpy(site["test_inputs"]), torch.from_numpy(site["test_labels"])
    return {"test_loss": nn.functional.cross_entropy(model(inputs), labels).item()}
"""
RECIPE = {
    "label": {"kind": "categorical", "name": "kind", "categories": [str(number) for number in range(CLASSES)]},
    "model": {"kind": "program", "file": "program.py"},
    "training": {"steps_per_round": STEPS, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.05},
    "held_out": True,
    "metric": {"name": "test_loss", "direction": "minimize"},
    "reproducible": True,
    "seed": 0,
}
TIME_LIMIT = {"seconds": STEPS * min(STEP_S.values()), "steps_min": STEPS_MIN}

Curve = list[tuple[float, float]]
"""For each round, the seconds until its end, and its model's loss."""


async def measure_slow_member(root: Path, rounds: int) -> list[Metric]:
    """`timed_over_fixed`. Raises `ClusterError`, `OperatorError`."""
    cluster = ProcessCluster(root, list(STEP_S))
    try:
        await asyncio.to_thread(cluster.found, "slow-member")
        shares = await asyncio.to_thread(_write_data, root)
        await cluster.start()
        fixed = await _train(cluster, shares, root, RECIPE, rounds)
        timed = await _train(cluster, shares, root, RECIPE | {"time_limit": TIME_LIMIT}, 2 * rounds)
    finally:
        await asyncio.to_thread(cluster.stop)
    fixed_s, target = min(fixed, key=lambda point: point[1])
    reached = [number for number, (_, loss) in enumerate(timed) if loss <= target]
    if not reached:
        losses = ", ".join(f"{loss:.3f} at {seconds:.0f} s" for seconds, loss in timed)
        raise ClusterError(f"the job with a limit missed the other's loss, {target:.3f} at {fixed_s:.0f} s: {losses}")
    timed_s, _ = timed[reached[0]]
    raw = {"fixed_s": fixed_s, "timed_s": timed_s, "timed_rounds": reached[0] + 1, "target_loss": target}
    return [ratio("timed_over_fixed", timed_s, fixed_s, raw)]


def _write_data(root: Path) -> list[Share]:
    """Overlapping Gaussian classes. Every member's file also has the same test rows, and the time of its steps."""
    random = np.random.default_rng(0)
    centers = random.normal(0, 0.5, (CLASSES, COLUMNS))
    parts = []
    for _ in STEP_S:
        labels = random.choice(CLASSES, ROWS + TEST_ROWS, p=random.dirichlet([0.5] * CLASSES))
        parts.append((random.normal(centers[labels]).astype(np.float32), labels))
    test = {
        "test_inputs": np.concatenate([inputs[ROWS:] for inputs, _ in parts]),
        "test_labels": np.concatenate([labels[ROWS:] for _, labels in parts]),
    }
    shares = []
    for (org, step_s), (inputs, labels) in zip(STEP_S.items(), parts, strict=True):
        file = root / org / "rows.npz"
        np.savez(file, inputs=inputs[:ROWS], labels=labels[:ROWS], step_s=step_s, **test)
        shares.append(Share(org, file, None))
    (root / "program.py").write_text(PROGRAM)
    return shares


async def _train(cluster: ProcessCluster, shares: list[Share], root: Path, recipe: object, rounds: int) -> Curve:
    file = root / "job.json"
    terms = {"name": "slow member", "purpose": "benchmark", "rounds": rounds, "deadline_ms": 60_000}
    await asyncio.to_thread(file.write_text, json.dumps(terms | {"recipe": recipe}))
    job = await train_federated(cluster, file, shares, rounds)
    folder = cluster.folder(shares[0].org)
    opened_ms = {one.training_round: one.opened_ms for one in await asyncio.to_thread(read_records, folder, job)}
    scores = await asyncio.to_thread(read_metrics, Folder(folder).models, job)
    return [
        ((opened_ms[number + 1] - opened_ms[1]) / 1000, scores[number].metrics["test_loss"])
        for number in range(1, rounds + 1)
    ]
