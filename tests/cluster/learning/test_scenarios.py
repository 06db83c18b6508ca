"""The scenarios' jobs on their real data: every file fits, and averaging gives what the project promises on `heart`."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from sklearn.linear_model import LogisticRegressionCV

from node.base.types import OrgId
from node.learning.data.features import features_of, statistics_of, training_data
from node.learning.data.ranges import outside_recipe
from node.learning.data.split import quarter, write_table
from node.learning.data.table import read_rows, read_table
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import score
from node.learning.metrics.formulas import evaluate
from node.learning.spec.distribution import distribution_warnings
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare
from node.learning.spec.recipe import canonical_json
from node.learning.spec.statistics import combine
from node.learning.training.initialization import initial_parameters
from node.learning.training.model import predictions, train
from tests.tools.variants import in_release

SCENARIOS = Path(__file__).parents[3] / "scripts" / "scenarios"
NAMES = ["credit", "drives", "flights", "heart"]
SHARE_MAX = 1.5
"""A member's share of the weights is at most this over the number of members."""

Parts = dict[OrgId, tuple[Path, Path]]


def job_of(name: str) -> dict[str, Any]:
    return json.loads((SCENARIOS / name / "job.json").read_text())


@pytest.mark.parametrize("name", NAMES)
def test_every_file_fits_its_job(name):
    job = job_of(name)
    recipe = JobSpec.parse(canonical_json(job["recipe"])).recipe
    blobs = {}

    for org, file in job["members"].items():
        rows = read_rows(recipe, SCENARIOS / name / file, labelled=True)
        assert not [note for note in rows.notes if "not in the recipe" in note]
        assert outside_recipe(recipe, rows) == {}
        blobs[OrgId(org)] = statistics_of(recipe, rows)

    assert set(job) == {"name", "purpose", "rounds", "members", "recipe"}
    assert prepare(recipe, combine(recipe, blobs)).length > 0
    assert distribution_warnings(recipe, blobs) == []
    files = {path.name for path in (SCENARIOS / name).iterdir()} - {"job.json", "private.json"}
    assert set(job["members"].values()) == files


def test_cholesterol_in_another_unit_does_not_fit_the_hospitals_job():
    recipe = JobSpec.parse(canonical_json(job_of("heart")["recipe"])).recipe
    rows = read_rows(recipe, SCENARIOS / "heart" / "cleveland.csv", labelled=True)
    mmol_per_l = rows.numeric["cholesterol_mg_dl"] / 38.67

    outside = outside_recipe(recipe, replace(rows, numeric={**rows.numeric, "cholesterol_mg_dl": mmol_per_l}))

    assert outside == {"cholesterol_mg_dl": "most values are 4.9 to 8.1, but the job expects 50 to 1000 mg/dl"}


def cut(seed: int, folder: Path) -> Parts:
    """Per hospital its training and its held-out file."""
    found = {}
    for org, file in job_of("heart")["members"].items():
        table = read_table(SCENARIOS / "heart" / file)
        is_test = quarter(table["disease"].to_pylist(), seed)
        parts = table.filter(~is_test), table.filter(is_test)
        paths = folder / f"{seed}-{org}.csv", folder / f"{seed}-{org}-held.csv"
        for part, path in zip(parts, paths, strict=True):
            write_table(part, path)
        found[OrgId(org)] = paths
    return found


def weights_of(counts: list[int]) -> np.ndarray:
    """Shares by rows, each at most `SHARE_MAX` over the number of members; what is cut goes to the others."""
    cap = SHARE_MAX / len(counts)
    shares = np.array(counts) / sum(counts)
    capped = np.zeros(len(counts), bool)
    while (shares > cap + 1e-9).any():
        capped |= shares > cap
        shares[capped] = cap
        shares[~capped] *= (1 - cap * capped.sum()) / shares[~capped].sum()
    return shares


def train_together(recipe_json: bytes, rounds: int, parts: Parts) -> float:
    """The averaged model's area over all held-out rows: what the network computes, without the network."""
    recipe = JobSpec.parse(recipe_json).recipe
    rows = {org: read_rows(recipe, files[0], labelled=True) for org, files in parts.items()}
    plan = prepare(recipe, combine(recipe, {org: statistics_of(recipe, own) for org, own in rows.items()}))
    inputs = {org: training_data(plan, own) for org, own in rows.items()}
    shares = weights_of([own.count for own in rows.values()])
    model = initial_parameters(plan)
    for training_round in range(1, rounds + 1):
        made = []
        for org in rows:
            options = {"training_round": training_round, "stream": org, "progress": lambda _line: None}
            made.append(np.frombuffer(train(plan, model, *inputs[org], **options)[0], "<f4").astype(float))
        model = (shares @ np.array(made)).astype("<f4").tobytes()
    labels, scores = [], []
    for files in parts.values():
        held = read_rows(recipe, files[1], labelled=True)
        labels.extend(held.labels.astype(int).tolist())
        scores.extend(predictions(plan, model, features_of(plan, held)).tolist())
    area = evaluate(labels, scores).auc
    assert area is not None
    return area


def area_of(file: bytes, parts: Parts) -> float:
    labels, scores = [], []
    for _, held in parts.values():
        found = score(file, held)
        labels.extend(found[0])
        scores.extend(found[1])
    area = evaluate(labels, scores).auc
    assert area is not None
    return area


def careful_area(recipe_json: bytes, parts: Parts) -> float:
    """Cross-validated logistic regression of scikit-learn on the pooled rows."""
    recipe = JobSpec.parse(recipe_json).recipe
    rows = {org: read_rows(recipe, files[0], labelled=True) for org, files in parts.items()}
    plan = prepare(recipe, combine(recipe, {org: statistics_of(recipe, own) for org, own in rows.items()}))
    model = LogisticRegressionCV(alphas=10, l1_ratios=(0.0,), max_iter=2000, scoring="roc_auc", cv=5)
    model.fit(
        np.concatenate([features_of(plan, own) for own in rows.values()]),
        np.concatenate([own.labels for own in rows.values()]),
    )
    held = [read_rows(recipe, files[1], labelled=True) for files in parts.values()]
    scores = model.predict_proba(np.concatenate([features_of(plan, own) for own in held]))[:, 1]
    area = evaluate(np.concatenate([own.labels for own in held]).tolist(), scores.tolist()).auc
    assert area is not None
    return area


@pytest.mark.tier("release")
@pytest.mark.parametrize("seeds", [1, in_release(4)])
def test_the_hospitals_gain_by_training_together(tmp_path, seeds):
    job = job_of("heart")
    recipe_json = canonical_json(job["recipe"])
    together, pooled, alone, careful = [], [], [], []

    for parts in (cut(seed, tmp_path) for seed in range(seeds)):
        together.append(train_together(recipe_json, job["rounds"], parts))
        pooled.append(
            area_of(train_baseline(recipe_json, [files[0] for files in parts.values()], job["rounds"]), parts)
        )
        alone.extend(area_of(train_baseline(recipe_json, [files[0]], job["rounds"]), parts) for files in parts.values())
        careful.append(careful_area(recipe_json, parts))

    assert np.mean(together) >= 0.98 * np.mean(pooled)
    assert np.mean(together) >= np.mean(alone) + 0.05
    assert np.mean(pooled) >= np.mean(careful) - 0.01
