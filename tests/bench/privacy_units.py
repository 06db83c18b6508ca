"""Part `privacy-visits`: the accuracy at ε = 4 per row and per person, on a generated table with repeated visits.

Every metric is an AUC on the rows of persons that no member trained on, averaged over five seeds. A seed generates the
members' tables. The privacy noise is never seeded, so the metrics vary between runs.
"""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from statistics import mean

import numpy as np

from node.app.practice.plan import member_names, partition_rows, read_scenario
from tests.bench.metrics import Metric
from tests.bench.progress import progress
from tests.tools.unmasked import NO_MASKS

SEEDS = range(5)
MEMBERS = 4
PERSONS = (100, 1000)
"""The numbers of persons at each member. A quarter of them is set aside for testing."""
VISITS_MEAN = 6
MEASUREMENTS = 10
UNITS = {"row": {}, "person": {"unit": "patient_id"}}
UNIT_METRICS = tuple(f"{unit}_auc_{persons}_persons" for persons in PERSONS for unit in UNITS)
JOB = {
    "name": "visits",
    "purpose": "benchmark",
    "rounds": 15,
    "privacy": {"epsilon": 4, "unit": "patient_id"},
    "recipe": {
        "label": "admitted",
        "columns": [{"kind": "numeric", "name": f"x{index}", "range": [-3, 3]} for index in range(MEASUREMENTS)],
        "model": {"kind": "logistic"},
        "training": {"epochs": 5, "batch_rows": 4096, "optimiser": "sgd", "learning_rate": 0.4},
        "seed": 0,
    },
}


async def measure_units(root: Path) -> list[Metric]:
    """Measure `UNIT_METRICS`. Each has the AUC without privacy for reference."""
    metrics = []
    for persons in PERSONS:
        progress(f"{persons} persons per member")
        runs = [await asyncio.to_thread(_aucs, root / f"{persons}-{seed}", persons, seed) for seed in SEEDS]
        for unit in UNITS:
            raw = {f"seed_{seed}_auc": run[unit] for seed, run in zip(SEEDS, runs, strict=True)}
            plain = {"plain_auc": mean(run["plain"] for run in runs)}
            metrics.append(Metric(f"{unit}_auc_{persons}_persons", mean(raw.values()), raw | plain))
    return metrics


def _aucs(folder: Path, persons: int, seed: int) -> dict[str, float]:
    """Train on the same rows with each unit, and without privacy."""
    # Imported here, so that the other parts run without torch in memory.
    from tests.tools.federation import Federation

    folder.mkdir(parents=True)
    (folder / "job.json").write_text(json.dumps(JOB))
    for member in range(MEMBERS):
        _write_visits(folder / f"clinic-{member}.csv", persons, np.random.default_rng([seed, member]))
    scenario = read_scenario(str(folder))
    shares = partition_rows(scenario, member_names(scenario, None), folder / "shares", seed)
    variants = {"plain": {}} | {name: {"privacy": {"epsilon": 4, **unit}} for name, unit in UNITS.items()}
    return {
        name: Federation(replace(scenario, settings=settings | NO_MASKS), shares, seed).run().auc
        for name, settings in variants.items()
    }


def _write_visits(path: Path, persons: int, random: np.random.Generator) -> None:
    """A logistic model with a random intercept for each person, who also accounts for half of each input's variance."""
    ids = np.repeat(np.arange(persons), random.geometric(1 / VISITS_MEAN, persons))
    inputs = (random.normal(size=(persons, MEASUREMENTS))[ids] + random.normal(size=(len(ids), MEASUREMENTS))) / 2**0.5
    logits = inputs @ np.linspace(-0.8, 0.8, MEASUREMENTS) + random.normal(size=persons)[ids] - 1.5
    table = np.column_stack([ids, inputs.clip(-3, 3), random.logistic(size=len(ids)) < logits])
    names = ["patient_id", *(column["name"] for column in JOB["recipe"]["columns"]), "admitted"]
    np.savetxt(path, table, ["%d", *["%.4f"] * MEASUREMENTS, "%d"], ",", header=",".join(names), comments="")
