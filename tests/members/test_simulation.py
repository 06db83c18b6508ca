"""The simulator's model file equals that of real members, byte for byte."""

import asyncio
import json

import numpy as np
import pytest

from node.app.authoring.drafts.script import draft_script
from node.app.practice.plan import SCENARIOS
from tests.tools.scripts import write_data, write_script
from tests.tools.simulated_jobs import assert_same_model, make_reproducible
from tests.tools.tree_jobs import COLUMNS, HEADER, LABELS, tree_job, tree_rows

pytestmark = pytest.mark.usefixtures("forked_programs")

TRAINING = {"epochs": 2, "batch_rows": 32, "optimiser": "adam", "learning_rate": 0.02}
PROGRAM = """\
from torch import nn


def build_model(config):
    layers = [nn.Linear(config["inputs"], 8), nn.BatchNorm1d(8), nn.Dropout(0.2), nn.Linear(8, config["outputs"])]
    return nn.Sequential(*layers)
"""
ADAPTER = """\
from torch import nn


class Adapted(nn.Module):
    def __init__(self, inputs):
        super().__init__()
        self.base = nn.Linear(inputs, 1).requires_grad_(False)
        self.adapter = nn.Sequential(nn.Linear(inputs, 2, bias=False), nn.Linear(2, 1, bias=False))

    def forward(self, rows):
        return self.base(rows) + self.adapter(rows)


def build_model(config):
    return Adapted(config["inputs"])
"""


def tables(folder, count=3):
    """Of unequal sizes. The label `time` has the event `late`."""
    paths = [folder / f"rows-{seed}.csv" for seed in range(count)]
    for seed, path in enumerate(paths):
        lines = tree_rows(seed, 300 + 250 * seed).splitlines()
        times = np.random.default_rng(seed).integers(1, 100, len(lines))
        path.write_text(f"time,{HEADER}" + "".join(f"{time},{line}\n" for time, line in zip(times, lines, strict=True)))
    return paths


def network_job(model, label="late", **fields):
    recipe = {"label": label, "columns": COLUMNS, "model": model, "training": TRAINING, "held_out": True, "seed": 3}
    if model["kind"] == "program":
        recipe["reproducible"] = True
    # A secure job's dither is random, so only a plain one has the same bits in the simulator.
    fields["aggregation"] = {"secure": False} | fields.get("aggregation", {})
    return {"name": "rows", "purpose": "tests", "rounds": 4, "recipe": recipe, **fields}


def long(id_, job, sites=3):
    return pytest.param(job, sites, id=id_, marks=pytest.mark.tier("release"))


MLP = {"kind": "mlp", "hidden": [8]}


@pytest.mark.parametrize(
    ("job", "sites"),
    [
        long("trees", tree_job(rounds=3)),
        long("two sites of trees", tree_job("classes", rounds=12, patience=2), 2),
        long("logistic", network_job({"kind": "logistic"}, rounds=20, patience=2)),
        long("momentum", network_job(MLP, LABELS["regression"], aggregation={"momentum": 0.5, "bits": 8})),
        long("16 bits", network_job({"kind": "mlp", "hidden": [48, 32]}, aggregation={"bits": 16})),
        long("server optimizer", network_job(MLP, aggregation={"server_optimizer": "yogi", "weighting": "rows"})),
        long("median", network_job(MLP, LABELS["classes"], aggregation={"rule": "median"}), 4),
        long("survival", network_job(MLP, {"kind": "survival", "name": "time", "event": "late"})),
        long("program", network_job({"kind": "program", "file": "program.py"})),
        long("adapter", network_job({"kind": "program", "file": "adapter.py"})),
    ],
)
async def test_a_job_on_tables(tmp_path, job, sites):
    (tmp_path / "program.py").write_text(PROGRAM)
    (tmp_path / "adapter.py").write_text(ADAPTER)
    (file := tmp_path / "job.json").write_text(json.dumps(job))

    await assert_same_model(file, tables(tmp_path, sites))


@pytest.mark.tier("release")
async def test_a_built_in_program(tmp_path):
    job = json.loads((SCENARIOS / "digits" / "job.json").read_text())
    job |= {"rounds": 2, "recipe": job["recipe"] | {"held_out": True}}
    (file := tmp_path / "job.json").write_text(json.dumps(job))

    await assert_same_model(file, sorted((SCENARIOS / "digits").glob("*.parquet"))[:2])


@pytest.mark.tier("release")
@pytest.mark.parametrize("is_live", [True, pytest.param(False, marks=pytest.mark.tier("release"))])
async def test_a_script(tmp_path, is_live):
    data = [write_data(tmp_path / f"rows-{seed}.pt", seed, 100 + 200 * seed) for seed in range(2)]
    script, file = write_script(tmp_path / "script"), tmp_path / "job.toml"
    # Importing SciPy draws from `random`, and the simulator does that before the script starts.
    source = script.read_text().replace("manual_seed(7)", "manual_seed(random.getrandbits(32))")
    script.write_text(f"import random\nimport scipy.stats\n{source}")
    arguments = ["--data", str(data[0]), "--exclude", "head.*"]
    await asyncio.to_thread(draft_script, script, file, data[0], arguments)
    make_reproducible(file)

    await assert_same_model(file, data, **({"live": script, "arguments": arguments} if is_live else {}))
