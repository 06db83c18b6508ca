"""`scripts/bench optimizers`: FedAvg and FedYogi in the simulator.

Each gets four tuning runs at seed 0, which are judged by the validation score of the selected model. FedAvg tunes the
local learning rate. FedYogi keeps the job's, and tunes the server's. The winner then runs with three other seeds, which
change the initial model, the batches and the validation rows, and is scored on test rows that tuning never saw.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet

import lepton
from node.app.authoring.files.jobfile import read_job_file
from node.app.practice.plan import job_of, member_names, partition_rows, read_scenario
from node.learning.data.examples import read_all_rows
from node.learning.evaluation.scoring import evaluate_rows
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing

DESCRIPTION = """\
Compares FedAvg with FedYogi in the simulator, with the same number of tuning runs for each.

scripts/bench optimizers heart digits    built-in data: a logistic model, and a CNN with skewed labels
scripts/bench optimizers FOLDER          Fed-TCGA-BRCA, with a CSV file for each region in train/ and test/
"""
LOCAL_FACTORS = (1 / 3, 1, 3, 10)
SERVER_RATES = (0.01, 0.03, 0.1, 0.3)
SEEDS = (1, 2, 3)
ROUNDS = 20
DIGIT_SITES, CONCENTRATION, DIGIT_TEST_ROWS = 8, 0.1, 1000
CNN = """
import numpy as np
import pyarrow.parquet
from torch import nn

def build_model(config):
    layers = [nn.AvgPool2d(2), nn.Conv2d(1, 8, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(8, 16, 3), nn.ReLU()]
    return nn.Sequential(*layers, nn.Flatten(), nn.Linear(256, config["outputs"]))

def load_data(path, config):
    table = pyarrow.parquet.read_table(path)
    pixels = np.frombuffer(b"".join(table["pixels"].to_pylist()), np.uint8)
    return pixels.reshape(-1, 1, 28, 28).astype(np.float32) / 255, table["digit"].to_numpy()
"""


@dataclass(frozen=True, slots=True)
class Problem:
    """A job file with its sites' data."""

    job: Path
    train: list[Path]
    test: list[Path]


def main() -> None:
    """Print every run, and each algorithm's test scores."""
    parser = argparse.ArgumentParser(
        prog="scripts/bench optimizers", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", nargs="+", help="heart, digits or a folder")
    for name in parser.parse_args().data:
        with tempfile.TemporaryDirectory(prefix="lepton-bench-") as folder:
            prepare = {"heart": _heart, "digits": _digits}.get(name)
            _compare(name, prepare(Path(folder)) if prepare else _tcga(Path(name), Path(folder)))


def _compare(name: str, problem: Problem) -> None:
    rate = read_job_file(problem.job)["recipe"]["training"]["learning_rate"]
    grids: dict[str, list[dict[str, Any]]] = {
        "FedAvg": [{"recipe.training.learning_rate": round(rate * factor, 4)} for factor in LOCAL_FACTORS],
        "FedYogi": [
            {"aggregation.server_optimizer": "yogi", "aggregation.server_learning_rate": one} for one in SERVER_RATES
        ],
    }
    for algorithm, grid in grids.items():
        tuned = [_run(problem, settings, 0) for settings in grid]
        for settings, result in zip(grid, tuned, strict=True):
            print(f"{name} {settings}: validation {result.metric} {result.score:.3f}", flush=True)
        chosen = grid[int(np.argmax([result.score for result in tuned]))]
        scores = [_test_score(problem, _run(problem, chosen, seed)) for seed in SEEDS]
        print(f"{name} {algorithm} {chosen}: test {statistics.mean(scores):.3f} ± {statistics.stdev(scores):.3f}")


def _run(problem: Problem, settings: dict[str, Any], seed: int) -> lepton.Simulation:
    common = {"recipe.seed": seed, "recipe.held_out": True, "aggregation.secure": False, "patience": None}
    return lepton.simulate(problem.job, problem.train, rounds=ROUNDS, settings=common | settings, seed=seed, quiet=True)


def _test_score(problem: Problem, result: lepton.Simulation) -> float:
    encoded, parameters = open_model(result.model)
    preprocessing = read_preprocessing(encoded)
    if preprocessing.recipe.family.runs_program:
        return _accuracy(result.model, problem.test[0])
    rows = read_all_rows(preprocessing.recipe, problem.test)
    return float(evaluate_rows(preprocessing, parameters, rows).value_of(result.metric) or 0)


def _accuracy(model: bytes, test: Path) -> float:
    import safetensors.torch
    import torch

    program: dict[str, Any] = {}
    exec(CNN, program)
    network, (images, digits) = program["build_model"]({"outputs": 10}), program["load_data"](test, {})
    network.load_state_dict(safetensors.torch.load(model))
    return float(np.mean(network(torch.from_numpy(images)).argmax(1).numpy() == digits))


def _heart(folder: Path) -> Problem:
    scenario = read_scenario("heart")
    shares = partition_rows(scenario, member_names(scenario, None), folder, 0)
    (folder / "job.json").write_text(json.dumps(job_of(scenario)))
    return Problem(folder / "job.json", [share.train for share in shares], [share.held_out for share in shares])


def _tcga(source: Path, folder: Path) -> Problem:
    train, test = (sorted((source / part).glob("*.csv")) for part in ("train", "test"))
    draft = ["job", "new", source / "train/northeast.csv", "--label", "T", "--event", "E", "--out", folder / "job.toml"]
    subprocess.run([sys.executable, "-m", "node.cli", *draft], check=True, stdout=subprocess.DEVNULL)
    return Problem(folder / "job.toml", train, test)


def _digits(folder: Path) -> Problem:
    """Each digit's rows are divided by a Dirichlet draw (Hsu et al., 2019)."""
    scenario, rng = read_scenario("digits"), np.random.default_rng(0)
    table = pa.concat_tables(map(pyarrow.parquet.read_table, sorted(scenario.folder.glob("*.parquet"))))
    table = table.take(rng.permutation(table.num_rows))
    pyarrow.parquet.write_table(table[:DIGIT_TEST_ROWS], folder / "test.parquet")
    table = table[DIGIT_TEST_ROWS:]
    shares = rng.dirichlet([CONCENTRATION] * DIGIT_SITES, 10)
    sites = np.array([rng.choice(DIGIT_SITES, p=shares[digit]) for digit in table["digit"].to_numpy()])
    train = [folder / f"site-{site}.parquet" for site in range(DIGIT_SITES)]
    for site, path in enumerate(train):
        pyarrow.parquet.write_table(table.filter(sites == site), path)
    recipe = scenario.recipe | {
        "model": {"kind": "program", "source": CNN},
        "training": {"epochs": 1, "batch_rows": 32, "optimiser": "sgd", "learning_rate": 0.1},
        "metric": {"name": "accuracy", "direction": "maximize", "range": [0, 1]},
    }
    (folder / "job.json").write_text(json.dumps(job_of(scenario) | {"recipe": recipe}))
    return Problem(folder / "job.json", train, [folder / "test.parquet"])
