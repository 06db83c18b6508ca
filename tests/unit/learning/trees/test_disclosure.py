"""What docs/threat-model.md says that a participant can do with the sums of a tree job."""

import numpy as np
import pytest

from node.learning.spec.forest import Forest
from node.learning.trees.boosting import Boosting
from node.learning.trees.site import Site
from node.learning.trees.state import decode_state
from node.learning.trees.words import REAL_WORDS, Total, encode_integers
from tests.tools.growth import problem_of

SETTINGS = {"n_estimators": 1, "max_bin": 8, "colsample_bytree": 1.0}


def sums_of(problem, tamper=lambda _state, words: words):
    """Return each state with the pooled sum of three members that follows it, and the forest."""
    boosting, steps = Boosting(problem.preprocessing), []
    sites = [Site(problem.preprocessing, table) for table in problem.tables(np.arange(problem.rows.count) % 3)]
    state = boosting.initial()
    while not isinstance(state, Forest):
        steps.append((decode_state(state), tamper(decode_state(state), sum(site.contribute(state) for site in sites))))
        state = boosting.advance(state, steps[-1][1])
    return steps, state


@pytest.mark.parametrize(("task", "secret"), [("binary", 0), ("binary", 1), ("regression", 7.25)])
def test_a_cell_with_a_single_row_reveals_its_label(task, secret):
    # Both values are common, but only the last row is old and a smoker.
    old, smoker = np.repeat([[0.0, 0.0, 1.0, 1.0], [0.0, 1.0, 0.0, 1.0]], [60, 60, 60, 1], axis=1)
    problem = problem_of(task, {"old": old, "smoker": smoker}, [*old[:-1], secret], max_depth=2, **SETTINGS)

    steps, _ = sums_of(problem)

    state, words = next((state, words) for state, words in steps if any(map(len, state.growing)))
    histograms = Total(words[2 * REAL_WORDS :]).integers(2 * 2 * sum(state.sizes)).reshape(2, 2, -1)
    gradient, hessian = np.ldexp(histograms[:, 1, -1], np.negative(state.exponents))
    prediction = 1 / (1 + np.exp(-state.base[0])) if task == "binary" else state.base[0]
    assert hessian == pytest.approx(prediction * (1 - prediction) if task == "binary" else 1, abs=1e-4)
    assert prediction - gradient == pytest.approx(secret, abs=1e-4)


def test_the_counts_for_bin_edges_reveal_the_magnitude_of_one_outlier():
    values = np.array([*np.arange(60.0), 3e9])

    steps, _ = sums_of(problem_of("regression", {"x": values}, np.arange(61), max_depth=1, **SETTINGS))

    last = steps[1][0].buckets[0][-1]
    start = np.array(last["start"] ^ np.uint32(1 << 31)).view(np.float32)
    assert last["rows"] == 1
    assert start <= 3e9 < 4 * start


def test_false_histograms_with_consistent_totals_reverse_the_model():
    group = np.repeat([0.0, 1.0], 60)
    problem = problem_of("binary", {"group": group}, group, max_depth=1, **SETTINGS)

    def tamper(state, words):
        if state.growing:
            change = encode_integers(np.array([0, -100, 100]) << state.exponents[0])
            words[2 * REAL_WORDS :][: len(change)] += change
        return words

    honest, forged = (problem.margins(forest)[:, 0] for _, forest in (sums_of(problem), sums_of(problem, tamper)))

    assert ((honest > 0) == group).all()
    assert ((forged > 0) != group).all()
