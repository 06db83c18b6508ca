"""The ledger's exact comparison of two models agrees with the scores that members see."""

import random

import pytest

from node.base.ml.selection import Selection
from node.ledger.contracts.training.scores import compare, published_score

AUC = Selection("auc", True, (0, 1))


@pytest.mark.parametrize("faulty", [0, 1])
@pytest.mark.parametrize(
    ("selection", "low", "high"),
    [
        (AUC, 0, 1),
        (Selection("loss", False), 0.01, 9),
        (Selection("gain", True), -5, 5),
        (Selection("e", False, (0, 9)), 0, 9),
    ],
)
def test_the_better_published_score_wins(selection, low, high, faulty):
    rng = random.Random(0)
    for _ in range(200):
        rows = {org: rng.randint(1, 1000) for org in "abcde"}
        new, old = ({org: selection.steps_of(rng.uniform(low, high)) for org in rows} for _ in range(2))
        gain = published_score(new, rows, faulty, selection) - published_score(old, rows, faulty, selection)

        if abs(gain) > 1e-9:
            assert compare(new, old, rows, faulty) == (1 if (gain > 0) == selection.maximize else -1)
        assert compare(new, new, rows, faulty) == 0


def test_a_model_does_not_win_because_a_member_with_hard_data_was_absent():
    assert compare({"a": 44}, {"a": 45, "b": 20}, {"a": 100, "b": 100}, 0) == -1


@pytest.mark.parametrize("lie", [0, 25, 50, 17_000])
@pytest.mark.parametrize("earlier_lie", [0, 22, 50, 17_000])
def test_a_malicious_member_with_a_false_row_count_cannot_reject_a_better_model(lie, earlier_lie):
    rows = {"a": 100, "b": 100, "c": 100, "x": 10**12}
    old, new = {"a": 10, "b": 20, "c": 30, "x": earlier_lie}, {"a": 22, "b": 32, "c": 42, "x": lie}

    assert compare(new, old, rows, 1) == 1
    assert 0.54 <= published_score(new, rows, 1, AUC) <= 0.74


def test_a_robust_job_has_no_score_from_too_few_reports():
    rows = dict.fromkeys("abcd", 100)

    assert published_score({"a": 50, "b": 50}, rows, 1, AUC) is None
    assert compare({"a": 0, "b": 0}, {"a": 50, "b": 50}, rows, 1) == 1
