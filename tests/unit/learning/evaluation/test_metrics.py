"""The figures against scikit-learn's, with ties, and undefined where they are."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from sklearn.metrics import accuracy_score, f1_score, log_loss, roc_auc_score

from node.base.ml.metrics import Evaluation
from node.base.ml.ports import LearnerError
from node.learning.metrics.errors import own_metrics, standard_error
from node.learning.metrics.formulas import evaluate, evaluate_classes, evaluate_numbers

pytestmark = pytest.mark.tier("ci")


@given(st.lists(st.tuples(st.integers(0, 1), st.integers(0, 10).map(lambda x: x / 10)), min_size=1, max_size=60))
def test_area_and_accuracy_are_scikit_learns(pairs):
    labels = [label for label, _ in pairs]
    scores = [score for _, score in pairs]

    found = evaluate(labels, scores)

    assert found.positives == sum(labels)
    assert found.negatives == len(labels) - sum(labels)
    assert found.accuracy == pytest.approx(accuracy_score(labels, [score >= 0.5 for score in scores]))
    if len(set(labels)) == 2:
        assert found.auc == pytest.approx(roc_auc_score(labels, scores), abs=1e-12)
    else:
        assert found.auc is None


@pytest.mark.tier("release")
def test_the_areas_error_is_how_far_draws_of_so_many_rows_spread():
    # Exponential scores, for which the formula is exact: positives exceed negatives with probability 4 / 5.
    chance, positives, negatives = np.random.default_rng(1), 20, 60
    labels = [1] * positives + [0] * negatives
    areas = [
        evaluate(labels, [*chance.exponential(4, positives), *chance.exponential(1, negatives)]).auc
        for _ in range(3000)
    ]

    assert Evaluation(0.8, None, positives, negatives).auc_error == pytest.approx(np.std(areas), rel=0.05)
    assert Evaluation(None, 1.0, 0, 3).auc_error is None


def test_without_rows_nothing_is_defined():
    assert evaluate([], []) == Evaluation(None, None, 0, 0)


@pytest.mark.parametrize(("labels", "scores"), [([1], []), ([2], [0.5]), ([1], [float("nan")])])
def test_anything_else_is_refused(labels, scores):
    with pytest.raises(LearnerError):
        evaluate(labels, scores)


def test_classes_have_scikit_learns_macro_figures():
    chance = np.random.default_rng(2)
    labels = chance.integers(0, 3, 300).astype(float)
    found = chance.dirichlet([1, 1, 1], 300)

    judged = evaluate_classes(labels, found)

    assert judged.auc == pytest.approx(roc_auc_score(labels, found, multi_class="ovr"))
    assert judged.f1 == pytest.approx(f1_score(labels, found.argmax(1), average="macro"))
    assert judged.log_loss == pytest.approx(log_loss(labels, found))
    assert judged.fewest == np.unique(labels, return_counts=True)[1].min()


def test_probabilities_that_come_true_as_often_as_they_say_are_calibrated():
    scores = np.repeat([0.25, 0.75], 400)
    labels = np.tile([1, 0, 0, 0], 100).tolist() + np.tile([1, 1, 1, 0], 100).tolist()

    assert evaluate(labels, scores).calibration_error == pytest.approx(0)
    assert evaluate(labels, 1 - scores).calibration_error == pytest.approx(0.5)


@pytest.mark.parametrize(
    ("positives", "negatives", "told"), [(10, 40, 50), (10, 39, None), (9, 400, None), (0, 100, None), (100, 0, None)]
)
def test_of_too_few_rows_the_others_hear_nothing(positives, negatives, told):
    labels = [1] * positives + [0] * negatives

    assert evaluate(labels, labels).told == told


def test_numbers_are_told_from_fifty_on_and_never_below_nothing():
    numbers = np.arange(50.0)

    assert evaluate_numbers(numbers, numbers).told == 50
    assert evaluate_numbers(numbers, -numbers).told == 0
    assert evaluate_numbers(numbers[1:], numbers[1:]).told is None


@pytest.mark.parametrize("is_categorical", [False, True])
@pytest.mark.parametrize("metric", ["auc", "accuracy"])
def test_a_standard_error_matches_the_spread_of_repeated_samples(metric, is_categorical):
    generator = np.random.default_rng(0)
    values, errors = [], []
    for _ in range(400):
        labels = (generator.random(300) < 0.1).astype(np.float64)
        probabilities = 1 / (1 + np.exp(1.5 - generator.normal(labels)))
        evaluation = evaluate(labels, probabilities)
        if is_categorical:
            evaluation = evaluate_classes(labels, np.column_stack([1 - probabilities, probabilities]))
        values.append(evaluation.value_of(metric))
        errors.append(standard_error(metric, own_metrics(evaluation), 2 * is_categorical))

    # Hanley and McNeil's approximation is a little conservative for a rare class.
    assert 0.95 < np.mean(errors) / np.std(values) < 1.2


def test_a_perfect_score_and_a_programs_own_metric_have_no_standard_error():
    perfect = own_metrics(Evaluation(1.0, 1.0, 5, 5))
    own = own_metrics(Evaluation(0.8, 0.8, 5, 5, metrics={"auc": 0.7}))

    assert [standard_error("auc", scores, 0) for scores in (perfect, own)] == [None, None]
