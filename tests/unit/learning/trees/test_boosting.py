"""The forests that boosting grows, and what it does with degenerate data and hostile sums."""

import hashlib
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from dataclasses import replace

import numpy as np
import pytest
from scipy.special import expit, softmax
from sklearn.metrics import log_loss, root_mean_squared_error

from node.base.ml.ports import LearnerError
from node.learning.spec.families import WEIGHT_MAX, WEIGHT_MIN
from node.learning.spec.forest import LEAF, Forest
from node.learning.spec.forest_codec import encode_forest, encode_tree, forest_of
from node.learning.trees.boosting import Boosting, length_bound, sums_max
from node.learning.trees.layout import Layout
from node.learning.trees.prediction import margins
from node.learning.trees.state import decode_state
from node.learning.trees.words import REAL_WORDS, encode_reals, exact_sum
from tests.tools.forests import tree_preprocessing, tree_recipe
from tests.tools.growth import SMALL, TASKS, mixed_problem, problem_of, uniform
from tests.tools.naive_boosting import naive_boosting

pytestmark = pytest.mark.tier("ci")

X, Z, NOISE = uniform(3, 400)
EXACT = {"n_estimators": 1, "learning_rate": 1.0, "reg_lambda": 0.0, "max_depth": 1}
DIGESTS = {
    ("regression", True): "1a08244cce11bfd3",
    ("binary", True): "06c97f11f60f7e62",
    ("multi", True): "dc147470ae4283c6",
    ("binary", False): "efda2717125c1329",
}


def assert_matches_naive_boosting(problem, class_weights=None):
    forest, bins = problem.with_bins()
    rows = problem.rows
    weights = np.ones(rows.count) if rows.weights is None else rows.weights.copy()
    if class_weights:
        weights *= np.array(class_weights)[rows.labels.astype(int)]
    categorical = [feature.categories is not None for feature in forest.features]

    expected = naive_boosting(problem.preprocessing.recipe, bins, categorical, rows.labels, weights, forest.base)

    np.testing.assert_allclose(problem.margins(forest)[weights > 0], expected[weights > 0], rtol=1e-6, atol=1e-6)


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("pipeline", [True, False])
def test_margins_match_a_naive_implementation(task, pipeline):
    problem = mixed_problem(task, weighted=True, categorical=False, pipeline=pipeline, colsample_bytree=1.0)

    assert_matches_naive_boosting(problem)


@pytest.mark.tier("release")
@pytest.mark.parametrize(
    "change", [{"reg_lambda": 80.0}, {"reg_alpha": 50.0}, {"gamma": 900.0}, {"min_child_weight": 100.0}], ids=str
)
def test_regularizers_are_in_the_units_of_the_label(change):
    settings = {"categorical": False, "colsample_bytree": 1.0}
    problem = mixed_problem("regression", **settings, **change)

    assert_matches_naive_boosting(problem)
    assert problem.train().training_loss != mixed_problem("regression", **settings).train().training_loss


def test_a_categorical_split_is_the_best_of_all_subsets():
    group = (X * 7).astype(np.int64) - 1
    labels = np.array([3, -1, 4, 1, -5, 9, 2])[group] + NOISE

    assert_matches_naive_boosting(problem_of("regression", {"g": group}, labels, **SMALL, reg_lambda=1e-9))


@pytest.mark.parametrize(
    ("task", "change", "class_weights"),
    [("binary", {"scale_pos_weight": 3.0}, [1, 3]), ("multi", {"class_weights": {"b": 0.5, "c": 4.0}}, [1, 0.5, 4])],
)
def test_class_weights_multiply_raw_sample_weights(task, change, class_weights):
    problem = mixed_problem(task, weighted=True, categorical=False, colsample_bytree=1.0, **change)
    problem.rows.weights[:3] = 500

    assert_matches_naive_boosting(problem, class_weights)


@pytest.mark.parametrize(("task", "pipeline"), DIGESTS)
def test_every_cpu_computes_the_same_states(task, pipeline):
    """Members must agree on every state. A change of these digests needs a new `Trees.version`."""
    problem = mixed_problem(task, weighted=True, holds_out=True, pipeline=pipeline)
    (steps, forest), size = problem.transcript(), 4 * Boosting(problem.preprocessing).length

    sums = b"".join(state + words.astype("<i4").tobytes().ljust(size, b"\0") for state, words in steps)
    transcript = sums + encode_forest(forest)

    assert hashlib.sha256(transcript).hexdigest()[:16] == DIGESTS[task, pipeline]


@pytest.mark.parametrize("task", TASKS)
def test_the_losses_are_those_of_the_forest(task):
    problem = mixed_problem(task, weighted=True, holds_out=True)
    forest, rows = problem.train(), problem.rows
    outputs = problem.margins(forest)
    loss = root_mean_squared_error if task == "regression" else log_loss
    predicted = {"regression": outputs, "binary": expit(outputs), "multi": softmax(outputs, axis=1)}[task]

    for curve, own in [(forest.training_loss, ~problem.held_out), (forest.validation_loss, problem.held_out)]:
        assert len(curve) == forest.rounds + 1
        assert curve[-1] == pytest.approx(loss(rows.labels[own], predicted[own], sample_weight=rows.weights[own]))


@pytest.mark.parametrize("pipeline", [True, False])
def test_a_job_stays_within_its_bounds(pipeline):
    problem = mixed_problem("multi", pipeline=pipeline)
    recipe, boosting = problem.preprocessing.recipe, Boosting(problem.preprocessing)

    steps, forest = problem.transcript()

    assert len(steps) == sums_max(recipe)
    assert [len(words) for _, words in steps] == [boosting.length_after(state) for state, _ in steps]
    assert max(len(words) for _, words in steps) <= boosting.length == length_bound(recipe)
    assert forest_of(problem.preprocessing, encode_forest(forest)).rounds == 4


def test_covers_add_up_and_gains_are_reductions_of_the_squared_error():
    forest = problem_of("regression", {"x": X, "z": Z}, X * Z, **EXACT | {"max_depth": 3}).train()

    [tree], (before, after) = forest.trees, forest.training_loss
    inner = tree.left != LEAF
    assert tree.cover[0] == len(X)
    assert np.array_equal(tree.cover[inner], tree.cover[tree.left[inner]] + tree.cover[tree.left[inner] + 1])
    assert tree.gain.sum() == pytest.approx(len(X) * (before**2 - after**2), rel=1e-5)


def overfitting(**settings):
    settings = SMALL | {"n_estimators": 30, "learning_rate": 0.5, "min_child_weight": 1.0} | settings
    return problem_of("regression", {"x": X, "z": Z}, X + 2 * NOISE, held_out=np.arange(400) % 2 == 0, **settings)


def test_early_stopping_keeps_the_best_round():
    problem = overfitting(early_stopping_rounds=3)

    forest = problem.train()

    assert forest.rounds == np.argmin(forest.validation_loss) == len(forest.validation_loss) - 1 - 3
    error = root_mean_squared_error(problem.rows.labels[::2], problem.margins(forest)[::2])
    assert error == pytest.approx(min(forest.validation_loss))


def test_the_best_round_is_also_kept_at_the_last_round_but_only_with_early_stopping():
    patient, plain = overfitting(n_estimators=8, early_stopping_rounds=50).train(), overfitting(n_estimators=8).train()

    assert patient.rounds == np.argmin(patient.validation_loss) < plain.rounds == 8


@pytest.mark.parametrize("limit", ["FOREST_BYTES_MAX", "TREES_MAX", "SET_MEMBERS_MAX"])
def test_a_job_ends_with_its_trees_before_they_exceed_a_limit_of_model_files(limit, monkeypatch):
    problem = mixed_problem("regression", n_estimators=8, pipeline=False, colsample_bytree=1.0)
    whole = problem.train()
    members = sum(len(own) for tree in whole.trees for own in tree.right_categories.values())
    sizes = {"FOREST_BYTES_MAX": sum(len(encode_tree(tree)) for tree in whole.trees), "TREES_MAX": 8}
    monkeypatch.setattr(f"node.learning.trees.boosting.{limit}", sizes.get(limit, members))

    forest = forest_of(problem.preprocessing, encode_forest(problem.train()))

    assert 0 < forest.rounds < 8
    assert forest.training_loss == whole.training_loss[: forest.rounds + 1]
    assert problem.train(start=forest).rounds == forest.rounds


def test_early_stopping_needs_validation_rows():
    forest = mixed_problem("binary", early_stopping_rounds=1).train()

    assert (forest.rounds, forest.validation_loss) == (4, ())


def test_a_stopped_job_has_a_valid_model_with_the_loss_of_its_last_round():
    problem = mixed_problem("multi", holds_out=True)
    boosting, (steps, _) = Boosting(problem.preprocessing), problem.transcript()

    stopped = [boosting.forest(state) for state, _ in steps if len(boosting.progress(state).training_loss) > 1]

    assert [forest_of(problem.preprocessing, encode_forest(forest)).rounds for forest in stopped] == [1, 2, 3]


@pytest.mark.parametrize("task", TASKS)
def test_continuing_without_a_pipeline_is_like_training_longer(task):
    half, whole = (mixed_problem(task, pipeline=False, n_estimators=rounds) for rounds in (2, 4))

    continued = half.train(start=half.train())

    assert (continued.inherited, continued.rounds, len(continued.training_loss)) == (2, 4, 3)
    np.testing.assert_allclose(half.margins(continued), whole.margins(whole.train()), rtol=1e-6, atol=1e-6)


def test_continuing_keeps_the_features_and_the_base_of_the_start():
    first = mixed_problem("binary")
    start, kept = first.train(), np.flatnonzero(first.rows.codes["g"] != 1)
    second = replace(first, rows=first.rows.part(kept), held_out=first.held_out[kept])

    forest = second.train(start=start)

    assert (forest.features, forest.base) == (start.features, start.base)
    assert forest.training_loss[-1] == pytest.approx(log_loss(second.rows.labels, expit(second.margins(forest))))


def test_a_continued_model_that_only_gets_worse_stays_as_it_was():
    problem = overfitting(early_stopping_rounds=2)
    start = problem.train()

    assert problem.train(start=start).rounds == start.rounds


def test_a_start_for_another_label_is_rejected():
    with pytest.raises(LearnerError, match="another label or other columns"):
        mixed_problem("binary").train(start=mixed_problem("regression").train())


@pytest.mark.parametrize("value", [0, 1])
def test_missing_values_go_where_they_fit(value):
    x = np.where(Z < 0.3, np.nan, X > 0.5)
    labels = np.where(Z < 0.3, value, x)
    problem = problem_of("regression", {"x": x}, labels, **EXACT)

    np.testing.assert_allclose(problem.margins(problem.train())[:, 0], labels, atol=1e-6)


def test_missing_values_can_be_split_from_all_others():
    forest = problem_of("regression", {"x": np.where(Z < 0.3, np.nan, 7)}, Z < 0.3, **EXACT).train()

    outputs = margins(forest, np.array([[np.nan], [7], [-1e30], [1e30]], np.float32))

    np.testing.assert_allclose(outputs[:, 0], [1, 0, 0, 0], atol=1e-6)


@pytest.mark.parametrize("kind", [np.float64, np.int64])
@pytest.mark.parametrize("share", [0.2, 0.8])
def test_missing_values_follow_the_majority_if_training_saw_none(kind, share):
    flag = share > X
    forest = problem_of("regression", {"x": flag.astype(kind)}, flag, **EXACT).train()

    assert margins(forest, np.array([[np.nan]], np.float32)).item() == pytest.approx(round(share), abs=1e-6)


def test_only_categories_with_twenty_pooled_rows_are_named():
    group = np.repeat([0, 1, 3], [19, 20, 361])

    forest = problem_of("regression", {"g": group}, group, **SMALL).train(np.arange(400) % 4)

    assert forest.features[0].categories == ("c1", "c3")


def test_the_most_frequent_categories_get_the_bins():
    group = np.repeat(np.arange(300), 20 + (np.arange(300) >= 45))

    forest = problem_of("regression", {"g": group}, group % 2, **EXACT).train()

    assert forest.features[0].categories == tuple(f"c{at}" for at in range(45, 300))
    assert forest.training_loss[1] < forest.training_loss[0] / 2


def test_column_sampling_is_even_and_fits_the_sum():
    columns = [{"kind": "numeric" if at < 8 else "boolean", "name": f"x{at}"} for at in range(16)]
    layout = Layout.of(tree_recipe(columns=columns))

    samples = [layout.sample(range(16), tree) for tree in range(400)]

    assert {len(sample) for sample in samples} == {8}
    assert max(sum(at < 8 for at in sample) for sample in samples) == 5
    assert all(150 < Counter(np.ravel(samples))[at] < 250 for at in range(16))
    assert samples[0] != Layout.of(tree_recipe(columns=columns, seed=1)).sample(range(16), 0)


def test_trees_get_two_features_that_can_be_split():
    columns = {"constant": np.ones(400), "x": X, "empty": np.full(400, np.nan), "z": Z, "g": np.zeros(400, np.int64)}

    forest = problem_of("regression", columns, X + Z, **SMALL, colsample_bytree=0.1).train()

    assert all(set(tree.feature) == {LEAF, 1, 3} for tree in forest.trees)


def test_the_length_bound_covers_added_categories():
    recipe = tree_recipe(columns=[{"kind": "categorical", "name": "g", "categories": ["a"], "open": True}])
    names = ("a", *(f"b{at:03}" for at in range(500)))
    preprocessing = tree_preprocessing(recipe).model_copy(update={"categories": {"g": names}})

    assert Boosting(tree_preprocessing(recipe)).length < Boosting(preprocessing).length == length_bound(recipe)


@pytest.mark.parametrize(("scale", "offset"), [(2.0**-90, 0), (2.0**90, 0), (1, 1.7e9)])
def test_the_units_of_the_label_do_not_matter(scale, offset):
    problem = mixed_problem("regression", **EXACT | {"n_estimators": 3})
    moved = problem.with_labels(problem.rows.labels * scale + offset)

    forest = forest_of(moved.preprocessing, encode_forest(moved.train()))

    np.testing.assert_allclose((moved.margins(forest) - offset) / scale, problem.margins(problem.train()), rtol=1e-5)


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("scale", [2.0**-90, 2.0**24])
def test_scaling_the_weights_with_the_regularizers_changes_no_prediction(task, scale):
    plain, scaled = (mixed_problem(task, weighted=True, min_child_weight=5 * by, reg_lambda=by) for by in (1.0, scale))
    scaled.rows.weights[:] *= scale

    assert np.array_equal(scaled.margins(scaled.train()), plain.margins(plain.train()))


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("heavy", [1, 200, 400])
def test_the_extremes_of_weights_and_labels_do_not_overflow(task, heavy):
    labels = np.where(X > 0.5, 1e30, -1e30) if task == "regression" else X > 0.5
    weights = np.where(np.arange(400) < heavy, WEIGHT_MAX, WEIGHT_MIN)
    problem = problem_of(task, {"x": X, "z": Z}, labels, weights=weights, **SMALL)

    forest = forest_of(problem.preprocessing, encode_forest(problem.train()))

    assert forest.training_loss[-1] <= forest.training_loss[0]


def test_an_outlier_is_not_clipped():
    labels = np.where(np.arange(400) == 0, 1e4, X)

    assert_matches_naive_boosting(problem_of("regression", {"x": np.floor(9 * X)}, labels, **SMALL))


def test_an_outlier_among_the_validation_rows_only_raises_the_validation_loss():
    problem = mixed_problem("regression", holds_out=True)

    forest = problem.with_labels(np.where(np.arange(600) == 0, 1e30, problem.rows.labels)).train()

    assert forest.training_loss == problem.train().training_loss
    assert forest.validation_loss[-1] == pytest.approx(1e30 / np.sqrt(120))


@pytest.mark.tier("release")
@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("pipeline", [True, False])
def test_a_perfect_fit_does_not_overflow(task, pipeline):
    labels = np.floor(X * (2 if task == "binary" else 3))
    settings = EXACT | {"n_estimators": 25, "max_depth": 2, "min_child_weight": 1e-30, "max_bin": 4}

    forest = problem_of(task, {"x": labels}, labels, **settings, pipeline=pipeline).train()

    assert forest.training_loss[-1] < 1e-4


@pytest.mark.parametrize("value", [0.0, 0.1, -1e30])
def test_a_constant_numeric_label_is_predicted(value):
    problem = problem_of("regression", {"x": X}, np.full(400, value), **SMALL)

    forest = problem.train()

    assert all(len(tree.left) == 1 for tree in forest.trees)
    np.testing.assert_allclose(problem.margins(forest), value, rtol=1e-7)


def test_a_class_without_rows_is_never_predicted():
    problem = problem_of("multi", {"x": X}, 2 * (X > 0.5), **SMALL)

    assert softmax(problem.margins(problem.train()), axis=1)[:, 1].max() < 1e-5


@pytest.mark.parametrize(
    ("task", "x", "labels", "weights", "message"),
    [
        ("binary", X, np.ones(400), None, "same y"),
        ("multi", X, np.ones(400), None, "same y"),
        ("binary", X, X > 0.5, (X > 0.5) * 1.0, "same y"),
        ("regression", X, X, np.zeros(400), "No training row has a positive weight"),
        ("regression", np.ones(400), X, None, "No column can be split"),
        ("regression", X[:39], X[:39], None, "sum to 39, but .* min_child_weight = 20"),
        ("binary", X, np.arange(400) < 3, None, "Lower min_child_weight"),
        ("regression", X, X, np.full(400, 0.2), "too small for min_child_weight = 20 .* mean is 0.2,"),
        ("binary", X, X > 0.5, np.full(400, WEIGHT_MIN), "too small for min_child_weight = 5"),
    ],
)
def test_data_with_nothing_to_learn_is_an_error(task, x, labels, weights, message):
    with pytest.raises(LearnerError, match=message):
        problem_of(task, {"x": x}, labels, weights=weights, **SMALL).train()


@pytest.mark.parametrize("task", TASKS)
def test_any_change_of_one_count_or_histogram_cell_is_rejected(task):
    problem = mixed_problem(task, n_estimators=2)
    boosting, (steps, _) = Boosting(problem.preprocessing), problem.transcript()

    for state, words in steps[2:-1]:
        used = max(2 * REAL_WORDS, np.flatnonzero(words).max())
        for at in {len(words) - 1, *np.linspace(2 * REAL_WORDS, used, 5).astype(int)}:
            with pytest.raises(LearnerError, match="sum is impossible"):
                boosting.advance(state, words + (np.arange(len(words)) == at))


@pytest.mark.parametrize("task", TASKS)
def test_hostile_sums_give_an_error_or_a_valid_state(task):
    problem = mixed_problem(task, n_estimators=2, holds_out=True, reg_lambda=0.0)
    boosting, (steps, _), rng = Boosting(problem.preprocessing), problem.transcript(), np.random.default_rng(0)
    steps = [(state, np.pad(words, (0, boosting.length - len(words)))) for state, words in steps]

    for at, (state, words) in enumerate(steps):
        totals = [0 * words, -words, 511 * words, words[1:], rng.integers(-(2**31), 2**31, len(words), np.int32)]
        for value in (1e100, -1e100, 1e-80, 0.0):
            first = REAL_WORDS * rng.integers(3)
            totals.append(words.copy())
            totals[-1][first : first + REAL_WORDS] = encode_reals([exact_sum(np.array([value]))])
        for total in totals:
            after = None
            with suppress(LearnerError):
                after = boosting.advance(state, total)
                for _, later in steps[at + 1 :]:
                    after = after if isinstance(after, Forest) else boosting.advance(after, later)
            if isinstance(after, Forest):
                forest_of(problem.preprocessing, encode_forest(after))


def test_a_damaged_state_is_an_error():
    state = mixed_problem("binary").transcript()[0][-2][0]

    for damaged in (b"", state[:-1], state + b"\0", state.replace(b"rounds", b"wounds"), state.replace(b"{", b"[", 1)):
        with pytest.raises(LearnerError, match="damaged"):
            decode_state(damaged)


@pytest.mark.tier("release")
def test_advancing_needs_neither_pyarrow_nor_torch():
    check = "import sys, node.learning.trees.boosting; sys.exit(bool({'pyarrow', 'torch'} & set(sys.modules)))"

    assert subprocess.run([sys.executable, "-c", check], check=False).returncode == 0
