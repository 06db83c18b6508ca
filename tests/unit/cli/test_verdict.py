"""The sentence that says whether a score is good."""

import pytest

from node.app.text.scores import with_verdict
from node.learning.evaluation.reports import NaiveComparison, RuleScores


def scores(kind, model, **steps):
    return kind(100, "r_squared", {"r_squared": model}, {"last_value": {"r_squared": 0.8}}, **steps)


@pytest.mark.parametrize(
    ("overall", "first", "last", "expected"),
    [
        (0.9, 0.9, 0.9, "The model beats every naive rule"),
        (0.9, 0.7, 0.9, "A naive rule does as well or better at the first step"),
        (0.9, 0.7, 0.8, "A naive rule does as well or better at the first step and the last step"),
        (0.7, 0.7, 0.9, "A naive rule does as well or better"),
    ],
)
def test_forecast_is_judged_by_the_naive_rules(overall, first, last, expected):
    naive = scores(NaiveComparison, overall, first_step=scores(RuleScores, first), last_step=scores(RuleScores, last))

    sentence = with_verdict("R²", "r_squared", overall, 0.01, maximize=True, naive=naive)

    assert sentence == f"R². {expected}: see the baselines below."
