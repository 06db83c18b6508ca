"""What a private job publishes without noise depends on the file and the unit, never on the rest of the recipe."""

import json
import random

import numpy as np
import pytest
import torch

from node.base.ml.accounting import noise_multiplier
from node.learning.data.persons import is_published_count, with_persons
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.learning.training import private
from node.learning.worker.output_checks import prepared_model
from node.learning.worker.process import Worker

pytestmark = pytest.mark.tier("ci")

ROWS, PERSONS = 120, 40
RESULTS = ["negative", "positive", "unclear", "pending"]
TOWNS = ["Oslo", "Bergen", "Molde"]


@pytest.fixture
def data(tmp_path):
    draw = random.Random(0)
    lines = [
        f"p{row % PERSONS},{draw.choice(['', 30, 60])},{draw.choice(TOWNS)},{draw.choice([*RESULTS, ''])},"
        f"{draw.choice(['', 1, 2, 3, 4])},{draw.choice(['', 0, 1])},{draw.choice([1, 2])}"
        for row in range(ROWS)
    ]
    (tmp_path / "rows.csv").write_text("\n".join(["id,age,town,result,days,ill,share", *lines]) + "\n")
    return tmp_path / "rows.csv"


def generated_recipe(seed, unit):
    draw = random.Random(seed)
    missing = draw.sample(RESULTS, draw.randrange(4))
    classes = [*(name for name in RESULTS if name not in missing), "other"]
    labels = [
        "ill",
        {"kind": "categorical", "name": "result", "categories": classes, "missing": missing},
        {"kind": "numeric", "name": "days", "range": [0, 9], "missing": draw.sample([1, 2, 3, 4], draw.randrange(4))},
    ]
    columns = [
        {"kind": "numeric", "name": "age", "range": [18, 110], "missing": draw.sample([30, 60], draw.randrange(2))},
        {"kind": "categorical", "name": "town", "categories": TOWNS[:2], "missing": TOWNS[2:] * draw.randrange(2)},
    ]
    return {
        "label": draw.choice(labels),
        "columns": draw.sample(columns, draw.randint(1, 2)),
        "model": {"kind": "mlp", "hidden": [2]},
        "training": {"epochs": 1, "batch_rows": 64, "optimiser": "sgd", "learning_rate": 1},
        "seed": seed,
        "held_out": draw.random() < 0.5,
        "weight": draw.choice([None, "share"]),
        "privacy": {"epsilon": 4, "max_grad_norm": 1, "rounds": 1, "unit": unit},
    }


def published(recipe, data):
    """The count, the statistics and the first update."""
    replies, encoded = [], json.dumps(recipe).encode()
    worker = Worker(lambda header, parts: replies.append((header, parts)))
    worker.serve({"do": "statistics", "data": str(data)}, [encoded])
    assert replies[-1][0]["kind"] == "done", replies[-1][0]
    summary, (blob,) = replies[-1]
    model = prepared_model(encoded, {"ada": blob}, b"")
    request = {"do": "train", "data": str(data), "training_round": 1, "org": "ada"}
    worker.serve(request, [model.preprocessing, model.initial])
    return summary["rows"], blob, np.frombuffer(replies[-1][1][0], "<f4") - np.frombuffer(model.initial, "<f4")


@pytest.mark.parametrize(("unit", "count"), [(None, ROWS), ("id", PERSONS)])
def test_no_recipe_changes_the_count_the_statistics_or_the_scale_of_the_noise(data, monkeypatch, unit, count):
    # Noise this large hides the gradients, and shows its own scale.
    monkeypatch.setattr(private, "gaussian_noise", lambda length: torch.full((length,), 1e6, dtype=torch.float64))
    blobs = set()
    for seed in range(30):
        recipe = generated_recipe(seed, unit)
        sigma = noise_multiplier(JobSpec.from_json(recipe).recipe.privacy.cost, 1)

        rows, blob, update = published(recipe, data)

        blobs.add(blob)
        assert rows == count, f"seed {seed}"
        assert update == pytest.approx(-1e6 * sigma / count / (0.8 if recipe["held_out"] else 1), rel=1e-3), seed
    assert len(blobs) == 1


@pytest.mark.parametrize(("unit", "counts"), [(None, [4, 8]), ("id", [2, 3])])
def test_unlabelled_rows_add_nothing_to_the_sum_and_need_not_be_valid(tmp_path, monkeypatch, unit, counts):
    monkeypatch.setattr(private, "gaussian_noise", lambda length: torch.zeros(length, dtype=torch.float64))
    columns = [{"kind": "numeric", "name": "age", "range": [18, 110]}]
    plain = {"label": "ill", "columns": columns, "model": {"kind": "logistic"}, "held_out": False, "weight": None}
    recipe = generated_recipe(0, unit) | plain
    labelled = "id,age,ill\na,30,0\na,50,1\nb,70,1\nb,90,1\n"
    (tmp_path / "labelled.csv").write_text(labelled)
    (path := tmp_path / "all.csv").write_text(labelled + "a,40,\nc,40,\n,40,\nc,1e300,\n")

    (before, _, expected), (count, _, update) = (published(recipe, file) for file in (tmp_path / "labelled.csv", path))

    assert [before, count] == counts
    assert expected.any()
    assert update * count == pytest.approx(expected * before, abs=1e-5)
    # A job that an earlier release approved has the smaller count on the ledger.
    parsed = JobSpec.from_json(recipe).recipe
    rows = with_persons(parsed, read_rows(parsed, path, labelled=True), path)
    assert [number for number in range(10) if is_published_count(number, rows)] == counts
