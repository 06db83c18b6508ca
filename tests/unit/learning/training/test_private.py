"""Differentially private training of the built-in models, from the member's file to its committed update."""

import json
import math

import numpy as np
import pytest
import torch
from opacus.accountants import PRVAccountant

from node.base.ml.accounting import cost_of, epsilon_of, noise_multiplier
from node.base.ml.ports import LearnerError
from node.core.averaging.fedavg import flat
from node.core.averaging.sum import Layout
from node.learning.data.examples import read_rows
from node.learning.data.features import training_data
from node.learning.data.holdout import split_holdout
from node.learning.data.summary import summarize
from node.learning.evaluation.dry_run import try_job
from node.learning.spec.job import JobSpec
from node.learning.spec.privacy import describe_privacy
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import train
from node.learning.training.private import gaussian_noise
from tests.tools.averaging import SEED, encode_update, values_of

pytestmark = pytest.mark.tier("ci")

NORM, ROWS = 0.5, 40
RECIPE = {
    "label": "ill",
    "weight": "weight",
    "columns": [
        {"kind": "numeric", "name": "age", "range": [20, 100]},
        {"kind": "categorical", "name": "site", "categories": ["a", "b", "c"]},
    ],
    "model": {"kind": "mlp", "hidden": [8]},
    "training": {"epochs": 1, "batch_rows": 7, "optimiser": "sgd", "learning_rate": 1},
    "privacy": {"epsilon": 4, "max_grad_norm": NORM, "rounds": 3},
    "seed": 0,
}


def recipe_json(**changes):
    return json.dumps(RECIPE | changes).encode()


def prepared(**changes):
    recipe = JobSpec.parse(recipe_json(**changes)).recipe
    return prepare_from(recipe, combine(recipe, {}), b"")


def write_rows(path, last="50,a,1e-30,0"):
    """Write rows in which site b and label 1 each have four rows, one short of what other jobs require."""
    lines = [f"{25 + index},{'ab'[index < 4]},1,{int(index >= ROWS - 5)}" for index in range(ROWS - 1)]
    path.write_text("\n".join(["age,site,weight,ill", *lines, last]) + "\n")
    return path


def committed(path, *, training_round=1, add_noise=True, **changes):
    """Return the values in the leaves of the member's update, in parameter units."""
    preprocessing, base = prepared(**changes)
    rows, _ = split_holdout(preprocessing.recipe, read_rows(preprocessing.recipe, path, labelled=True), path, b"key")
    data = training_data(preprocessing, rows)
    new, _ = train(
        preprocessing, base, *data, training_round=training_round, stream="a", progress=print, add_noise=add_noise
    )
    update = encode_update(Layout(preprocessing.length), flat(base), flat(new), 2, SEED).update
    return values_of(update)[: preprocessing.length] * 2.0**-19


@pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore:Optimal order")
@pytest.mark.parametrize(("epsilon", "delta", "steps"), [(1, 1e-5, 10), (4, 1e-5, 75), (8, 1e-7, 30)])
def test_the_reported_epsilon_agrees_with_opacus(epsilon, delta, steps):
    cost = cost_of(epsilon, delta)
    accountant = PRVAccountant()
    for _ in range(steps):
        accountant.step(noise_multiplier=noise_multiplier(cost, steps), sample_rate=1)

    # Opacus returns an upper bound, which is about 0.01 above its estimate.
    assert epsilon_of(cost, delta) <= accountant.get_epsilon(delta) <= epsilon_of(cost, delta) + 0.02


@pytest.mark.parametrize("row", ["50,b,1e6,1", "1e29,c,1e30,1", "-1e29,,1e12,1"])
def test_one_row_moves_the_committed_update_by_at_most_the_clipping_norm(tmp_path, row):
    without = committed(write_rows(tmp_path / "without.csv"), add_noise=False)

    difference = committed(write_rows(tmp_path / "with.csv", row), add_noise=False) - without

    assert np.linalg.norm(difference) == pytest.approx(NORM / ROWS, rel=2e-3)


@pytest.mark.parametrize(("site", "share"), [("a", 1 / 8), ("b", 1), ("c", 1 / 4)])
def test_a_clipped_row_counts_with_its_class_weight_divided_by_the_largest(tmp_path, site, share):
    changes = {
        "label": RECIPE["columns"][1],
        "columns": RECIPE["columns"][:1],
        "training": RECIPE["training"] | {"class_weights": {"b": 8, "c": 2}},
        "add_noise": False,
    }
    without = committed(write_rows(tmp_path / "without.csv"), **changes)

    difference = committed(write_rows(tmp_path / "with.csv", f"100,{site},1,1"), **changes) - without

    assert np.linalg.norm(difference) == pytest.approx(share * NORM / ROWS, rel=1e-2)


@pytest.mark.parametrize(("weight", "severity"), [(1000, "warning"), (0.5, "note")])
def test_a_dry_run_warns_if_clipping_cancels_sample_weights(tmp_path, weight, severity):
    path = tmp_path / "rows.csv"
    lines = [f"{25 + row},a,{weight if row % 5 == 0 else 1},{row % 2}\n" for row in range(ROWS)]
    path.write_text("age,site,weight,ill\n" + "".join(lines))

    notes = try_job(recipe_json(), path, 1).notes

    assert [note.severity for note in notes if "private training clipped" in note] == [severity]


def test_the_committed_update_has_fresh_noise_of_the_calibrated_size(tmp_path):
    path, wide = write_rows(tmp_path / "rows.csv"), {"kind": "mlp", "hidden": [1000]}
    noiseless = committed(path, model=wide, add_noise=False)

    first, second = (committed(path, model=wide) - noiseless for _ in range(2))

    # Three steps share the cost of ε = 4, which is μ² = 0.855497.
    assert first.std() == pytest.approx(math.sqrt(3 / 0.855497) * NORM / ROWS, rel=0.05)
    assert abs(np.corrcoef(first, second)[0, 1]) < 0.07


def test_the_noise_is_gaussian():
    noise = gaussian_noise(100_000)

    distance = (torch.special.ndtr(noise.sort().values) - torch.linspace(0, 1, len(noise))).abs().max()

    assert noise.dtype == torch.float64
    assert distance < 0.01


def test_the_held_out_split_changes_neither_the_row_count_nor_other_rows(tmp_path):
    path = write_rows(tmp_path / "rows.csv")
    # Some keys hold out the only group of `uniform.csv`. Other jobs would then hold out nothing.
    for key in (bytes([index]) for index in range(8)):
        summary, (blob,) = summarize(recipe_json(held_out="site"), path, key)
        recipe = JobSpec.parse(recipe_json(held_out="weight")).recipe
        sides = [
            split_holdout(recipe, read_rows(recipe, file, labelled=True), file, key)[0].weights[:-1].tolist()
            for file in (path, write_rows(tmp_path / "uniform.csv", "50,a,1,0"))
        ]

        assert (summary["rows"], json.loads(blob)) == (ROWS, {"version": 2, "numeric": {}, "categories": {}})
        assert sides[0] == sides[1]


def test_held_out_rows_do_not_affect_the_update(tmp_path):
    recipe = JobSpec.parse(recipe_json(held_out=True)).recipe
    updates = {True: [], False: []}
    for age in range(30, 50):
        path = write_rows(tmp_path / "rows.csv", f"{age},c,1,1")
        rows, _ = split_holdout(recipe, read_rows(recipe, path, labelled=True), path, b"key")
        updates[not rows.weights[-1]].append(committed(path, held_out=True, add_noise=False).tobytes())

    assert len(set(updates[True])) == 1 < len(updates[True])
    assert len(set(updates[False])) > 1


def test_the_scaling_comes_from_the_recipe_whatever_the_members_send():
    amount = {"kind": "numeric", "name": "amount", "range": [-99, 9999], "transform": "signed_log"}
    recipe = JobSpec.parse(recipe_json(columns=[*RECIPE["columns"], amount])).recipe

    scaling = combine(recipe, {"a": b"nonsense"})

    assert scaling.numeric == {"age": (60, 20), "amount": pytest.approx((math.log(10), 1.5 * math.log(10)))}
    assert scaling.categories == {"site": ("a", "b", "c")}


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"columns": [{"kind": "numeric", "name": "age"}]}, "needs a `range`.* add one to age"),
        ({"label": {"kind": "numeric", "name": "cost"}}, "needs a `range`.* add one to cost"),
        ({"held_out": {"latest": "day"}}, "held_out.latest"),
        ({"privacy": {"epsilon": 1e-4, "rounds": 1}}, "too small"),
        ({"privacy": {"epsilon": 1, "rounds": 1, "max_grad_norm": 1e-30}}, "max_grad_norm"),
    ],
)
def test_an_incompatible_recipe_is_rejected(changes, reason):
    with pytest.raises(LearnerError, match=reason):
        JobSpec.parse(recipe_json(**changes))


def test_rounds_that_were_not_paid_for_are_refused(tmp_path):
    path = write_rows(tmp_path / "rows.csv")
    assert committed(path, training_round=3).any()

    with pytest.raises(LearnerError, match="covers rounds 1 to 3"):
        committed(path, training_round=4)


def test_a_dry_run_compares_with_noiseless_training_and_reports_clipped_tensors(tmp_path):
    path = write_rows(tmp_path / "rows.csv")

    first, second = (try_job(recipe_json(), path, 3, max_update=1e-4) for _ in range(2))

    assert first.without_noise == second.without_noise
    assert first.held_out.log_loss != second.held_out.log_loss
    assert "layers.0.weight" in [tensor.name for tensor in first.precision if tensor.clipped]
    assert "clipped to max_update = 0.0001" in first.notes[-1]
    assert describe_privacy(JobSpec.parse(recipe_json()).recipe) == "ε = 4, δ = 1e-05 per row"
