"""Person-level differential privacy: a person's mean gradient is within the clipping norm."""

import json
import math
import re

import numpy as np
import pytest
import torch
from torch import nn

from node.base.ml.ports import LearnerError
from node.learning.data.examples import read_rows
from node.learning.data.features import training_data
from node.learning.data.holdout import split_holdout
from node.learning.data.persons import person_indices
from node.learning.data.summary import summarize
from node.learning.evaluation.cross_validation import evaluate_fold
from node.learning.evaluation.dry_run import try_job
from node.learning.evaluation.reports import JobSplit
from node.learning.evaluation.scoring import report_on
from node.learning.spec.job import JobSpec
from node.learning.spec.modelfile import write_model
from node.learning.spec.preprocessing import write_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE, canonical_json
from node.learning.spec.statistics import combine
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import train
from node.learning.training.private_persons import PersonGroups
from node.learning.training.start_model import with_start_file

pytestmark = pytest.mark.tier("ci")

NORM, RATE, EPOCHS, PERSONS, KEY = 0.3, 0.5, 2, 30, b"key"
PRIVACY = {"epsilon": 4, "max_grad_norm": NORM, "rounds": 2, "unit": "patient_id"}
ROW_LEVEL = {name: value for name, value in PRIVACY.items() if name != "unit"}
TRAINING = {"epochs": EPOCHS, "batch_rows": 7, "optimiser": "sgd", "learning_rate": RATE}
RECIPE = {
    "label": "ill",
    "weight": "weight",
    "columns": [{"kind": "numeric", "name": name, "range": [-2, 2], "indicate_missing": False} for name in "ab"],
    "model": {"kind": "mlp", "hidden": [4]},
    "training": TRAINING,
    "privacy": PRIVACY,
    "seed": 0,
}
# The branch depends on the data, so this model trains in the loop and not under vmap.
PROGRAM = """
import numpy as np
import torch
from torch import nn

class Net(nn.Sequential):
    def forward(self, x):
        if (x == 9).any():
            raise ValueError("too large")
        return super().forward(x) * (float("inf") if (x == 8).any() else 1)

def build_model(config):
    return Net(nn.Linear(2, 4), nn.ReLU(), nn.Linear(4, 1))
"""
LOADER = """
def load_data(path, config):
    global table
    table = np.genfromtxt(path, delimiter=",", skip_header=1)
    return table[:, 1:3].astype(np.float32), table[:, 4]
"""
GROUP_IDS = "def group_ids(data, config):\n    return table[:, 0].astype(int)\n"


@pytest.fixture(autouse=True)
def _programs_enabled(monkeypatch, tmp_path):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))


def program(source=PROGRAM):
    return {"model": {"kind": "program", "source": source}}


def loading_program(group_ids=GROUP_IDS, privacy=PRIVACY | {"unit": "group_ids"}):
    return program(PROGRAM + LOADER + group_ids) | {"columns": [], "weight": None, "privacy": privacy}


def visits(sizes=None):
    """Shuffled rows of (person, a, b, weight, label). One person has many more rows than a chunk."""
    random = np.random.default_rng(0)
    sizes = [40, *random.integers(1, 6, PERSONS - 1)] if sizes is None else sizes
    ids = random.permutation(np.repeat(np.arange(len(sizes)), sizes))
    inputs, weights = random.uniform(-2, 2, (len(ids), 2)), random.uniform(0.1, 3, len(ids))
    return np.column_stack([ids, inputs, weights, inputs[:, 0] > 0])


def write(path, table):
    np.savetxt(path, table, "%.17g", ",", header="patient_id,a,b,weight,ill", comments="")
    return path


def prepared(**changes):
    recipe, start = with_start_file(JobSpec.parse(json.dumps(RECIPE | changes).encode()).recipe)
    return prepare_from(recipe, combine(recipe, {}), start)


def trained(path, *, add_noise=False, on_private_round=print, **changes):
    """Return the parameters before and after a round."""
    preprocessing, base = prepared(**changes)
    rows, _ = split_holdout(preprocessing.recipe, read_rows(preprocessing.recipe, path, labelled=True), path, KEY)
    options = {"persons": person_indices(rows), "add_noise": add_noise, "on_private_round": on_private_round}
    data = training_data(preprocessing, rows)
    new, _ = train(preprocessing, base, *data, training_round=1, stream="a", progress=print, **options)
    shapes = {tensor.name: tensor.shape for tensor in preprocessing.layout}
    return shapes, np.frombuffer(base, "<f4"), np.frombuffer(new, "<f4")


def in_plain_pytorch(shapes, base, table, divisor=PERSONS, *, clips_rows=True, class_weights=(1, 1)):
    """One backward pass for each row, or without `clips_rows` for each person."""
    parts = torch.tensor(base).double().split([math.prod(shape) for shape in shapes.values()])
    tensors = {name: part.view(shapes[name]).clone().requires_grad_() for name, part in zip(shapes, parts, strict=True)}
    bias_1, weight_1, bias_2, weight_2 = (tensors[name] for name in sorted(tensors))

    def clipped_gradient(rows, scale=1):
        logits = (torch.relu(rows[:, 1:3] @ weight_1.T + bias_1) @ weight_2.T + bias_2)[:, 0]
        loss = scale * nn.functional.binary_cross_entropy_with_logits(logits, rows[:, 4])
        gradient = nn.utils.parameters_to_vector(torch.autograd.grad(loss, list(tensors.values())))
        return gradient * min(1, NORM / gradient.norm())

    def weighted_gradient(row):
        weight = row[3] * class_weights[int(row[4])]
        return min(weight, 1) * clipped_gradient(row[None], max(weight, 1))

    for _ in range(EPOCHS):
        total = 0
        for person in np.unique(table[:, 0]):
            own = torch.tensor(table[table[:, 0] == person])
            total += sum(map(weighted_gradient, own)) / len(own) if clips_rows else clipped_gradient(own)
        flat = nn.utils.parameters_to_vector(tensors.values()).detach()
        nn.utils.vector_to_parameters(flat - RATE * total / divisor, tensors.values())
    return nn.utils.parameters_to_vector(tensors.values()).detach().numpy()


@pytest.mark.parametrize(
    "changes",
    [*({"training": TRAINING | {"batch_rows": rows}} for rows in (1, 7, 40, None)), program()],
    ids=["1", "7", "40", "all", "loop"],
)
def test_training_equals_a_per_person_loop_in_plain_pytorch(tmp_path, changes):
    table = visits()

    shapes, base, new = trained(write(tmp_path / "rows.csv", table), **changes)

    assert np.abs(new - base).max() > 0.01
    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, table), atol=2e-6)


@pytest.mark.parametrize("changes", [{"weight": None}, loading_program()], ids=["column", "group_ids"])
def test_without_weights_a_persons_mean_is_clipped_once(tmp_path, changes):
    table, reports = visits(), []

    shapes, base, new = trained(write(tmp_path / "rows.csv", table), on_private_round=reports.append, **changes)

    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, table, clips_rows=False), atol=2e-6)
    assert re.search(r"clipped \d+% of the (persons|groups)' gradients", reports[0].clipping)


@pytest.mark.parametrize("changes", [{"weight": None}, loading_program()], ids=["column", "group_ids"])
def test_with_class_weights_rows_are_clipped_then_weighted_then_averaged(tmp_path, changes):
    table = visits()
    table[:, 3] = 1
    training = TRAINING | {"positive_weight": 9}

    shapes, base, new = trained(write(tmp_path / "rows.csv", table), training=training, **changes)

    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, table, class_weights=(1 / 9, 1)), atol=2e-6)


@pytest.mark.parametrize(("weight", "label", "share"), [(1e30, 1, 1), (1e30, 0, 1), (1, 1, 1), (1, 0, 1 / 9)])
def test_one_person_moves_the_sum_by_at_most_the_norm_whatever_the_weights(tmp_path, weight, label, share):
    table = visits()
    is_changed = table[:, 0] == 0
    table[is_changed, 1:] = 2, -2, weight, label
    privacy = PRIVACY | {"max_grad_norm": 0.01}
    changes = {"training": TRAINING | {"epochs": 1, "positive_weight": 9}, "privacy": privacy}
    sums = []

    for rows, persons in ((table, PERSONS), (table[~is_changed], PERSONS - 1)):
        _, base, new = trained(write(tmp_path / "rows.csv", rows), **changes)
        sums.append((new - base) * persons / RATE)

    assert np.linalg.norm(sums[0] - sums[1]) == pytest.approx(0.01 * share, rel=5e-3)


def test_a_program_cannot_regroup_the_persons_of_a_column(tmp_path):
    table, regroups = visits(), "def group_ids(data, config):\n    return range(len(data))\n"

    shapes, base, new = trained(write(tmp_path / "rows.csv", table), **program(PROGRAM + LOADER + regroups))

    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, table), atol=2e-6)


def test_one_row_per_person_equals_row_level_training(tmp_path):
    path = write(tmp_path / "rows.csv", visits([1] * PERSONS))

    assert trained(path)[2].tobytes() == trained(path, privacy=ROW_LEVEL)[2].tobytes()


def test_held_out_persons_count_as_zero(tmp_path):
    table = visits()
    path, recipe = write(tmp_path / "rows.csv", table), prepared(held_out=True)[0].recipe
    held_out = split_holdout(recipe, read_rows(recipe, path, labelled=True), path, KEY)[1]
    is_held_out = np.isin(table[:, 0], [int(id_) for id_ in held_out.persons.to_pylist()])

    shapes, base, new = trained(path, held_out=True)

    assert 0 < is_held_out.sum() == held_out.count
    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, table[~is_held_out], 0.8 * PERSONS), atol=2e-6)


def test_rows_that_fail_or_overflow_count_as_zero_in_their_persons_mean(tmp_path):
    table, reports = visits(), []
    bad = np.flatnonzero(table[:, 0] == 0)[[0, 6, 39]]
    zeroed = table.copy()
    zeroed[bad, 3], table[bad, 1] = 0, (9, 8, 9)

    shapes, base, new = trained(write(tmp_path / "rows.csv", table), on_private_round=reports.append, **program())

    assert [report.failed.count for report in reports] == [3]
    np.testing.assert_allclose(new, in_plain_pytorch(shapes, base, zeroed), atol=2e-6)


def test_the_noise_is_that_of_a_row_level_job_divided_among_persons(tmp_path):
    path = write(tmp_path / "rows.csv", visits())
    changes = {"model": {"kind": "mlp", "hidden": [1500]}, "training": TRAINING | {"epochs": 1}}

    noise = trained(path, add_noise=True, **changes)[2] - trained(path, **changes)[2]

    # Two steps share the cost of ε = 4, which is μ² = 0.855497.
    assert noise.std() == pytest.approx(math.sqrt(2 / 0.855497) * RATE * NORM / PERSONS, rel=0.05)


def test_means_of_the_largest_gradients_stay_finite_and_need_one_chunk_at_a_time():
    groups, drawn = PersonGroups(np.array([5] * 1000 + [2, 9])), []

    def chunks():
        for rows in groups.order.split(3):
            drawn.append(len(rows))
            yield torch.full((len(rows), 1), 1e154, dtype=torch.float64)

    means = [(len(drawn), part) for part in groups.means(chunks())]

    assert [count for count, _ in means] == list(range(1, 335))
    assert torch.cat([part for _, part in means])[:, 0].tolist() == pytest.approx([1e154] * 3)


def test_training_without_the_persons_is_impossible():
    preprocessing, base = prepared()

    with pytest.raises(AssertionError, match="persons"):
        train(preprocessing, base, np.ones((6, 2), "f4"), np.ones(6), training_round=1, stream="a", progress=print)


@pytest.mark.parametrize(
    ("group_ids", "reason"),
    [
        ("", "must define group_ids"),
        ("def group_ids(data, config):\n    return ['a', ' ', *'b' * (len(table) - 2)]\n", "example 2: the id is miss"),
    ],
)
def test_a_program_must_give_every_example_an_id(tmp_path, group_ids, reason):
    with pytest.raises(LearnerError, match=reason):
        trained(write(tmp_path / "rows.csv", visits()), **loading_program(group_ids))


def test_a_row_level_program_with_repeating_group_ids_gets_a_warning(tmp_path):
    recipe = prepared(**loading_program(privacy=ROW_LEVEL))[0].recipe

    summary, _ = summarize(canonical_json(recipe.model_dump()), write(tmp_path / "rows.csv", visits()))

    assert any('unit = "group_ids"' in note and f"only {PERSONS} ids" in note for note in summary["notes"])


def test_a_dry_run_and_cross_validation_split_and_count_persons(tmp_path):
    path = write(tmp_path / "rows.csv", visits([7] * 20))
    recipe = json.dumps(RECIPE | {"privacy": PRIVACY | {"delta": 0.05}}).encode()

    trial = try_job(recipe, path, 2)

    assert (trial.rows, trial.trained_on, trial.held_out.rows) == (20, 15 * 7, 5 * 7)
    clipping, delta = trial.notes
    assert "of the examples' gradients" in clipping
    assert "too large for 20 persons" in delta
    assert [evaluate_fold(recipe, path, 1, fold, 3).rows for fold in range(3)] == [49, 49, 42]


def test_a_model_is_evaluated_on_its_held_out_persons_or_on_a_file_without_ids(tmp_path):
    path, (preprocessing, base) = write(tmp_path / "rows.csv", visits([7] * PERSONS)), prepared(held_out=True)
    model, anonymous = write_model(write_preprocessing(preprocessing), base), tmp_path / "anonymous.csv"
    anonymous.write_text("a,b,ill\n1,1,1\n0,0,0\n")

    own, other = report_on(model, path, JobSplit(KEY.hex(), PERSONS, None)), report_on(model, anonymous)

    assert own.rows in range(7, 7 * PERSONS, 7)
    assert (other.rows, "could not group the rows by patient_id" in other.notes[-2]) == (2, True)
