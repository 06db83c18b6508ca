"""A member's words depend only on the state and on its rows, and their sum only on the pooled rows."""

from dataclasses import replace

import numpy as np
import pytest

from node.base.ml.ports import LearnerError
from node.core.averaging.sum.integers import VALUE_MAX, VALUE_MIN
from node.learning.spec.forest_codec import encode_forest
from node.learning.trees.boosting import Boosting
from node.learning.trees.site import Site
from node.learning.trees.state import decode_state, encode_state
from tests.tools.growth import TASKS, mixed_problem, uniform

pytestmark = pytest.mark.tier("ci")


@pytest.mark.parametrize("task", TASKS)
@pytest.mark.parametrize("partition", ["random", "by label", "by feature", "one row"])
def test_every_partition_gives_the_same_bytes(task, partition):
    problem = mixed_problem(task, weighted=True, holds_out=True, n_estimators=3)
    owners = {
        "random": np.floor(3 * uniform(600)[::-1]),
        "by label": problem.rows.labels > problem.rows.labels.mean(),
        "by feature": problem.rows.codes["g"] > 1,
        "one row": np.arange(600) == 1,
    }[partition]

    assert encode_forest(problem.train(owners)) == encode_forest(problem.train())


@pytest.mark.parametrize(("task", "pipeline"), [("regression", True), ("binary", False), ("multi", True)])
def test_a_site_rebuilt_at_any_sum_gives_the_same_words(task, pipeline):
    problem = mixed_problem(task, weighted=True, holds_out=True, pipeline=pipeline)
    steps, _ = problem.transcript(start=problem.train() if task == "regression" else None)
    [table] = problem.tables()

    for state, words in steps:
        assert np.array_equal(Site(problem.preprocessing, table).contribute(state), words)
        assert VALUE_MIN <= words.min() <= words.max() <= VALUE_MAX


def test_a_site_may_get_states_twice_or_out_of_order():
    problem = mixed_problem("binary")
    steps, _ = problem.transcript()
    site = Site(problem.preprocessing, problem.tables()[0])

    for state, words in [*steps[::-1], *steps[::2], steps[-2], steps[-2], steps[-1]]:
        assert np.array_equal(site.contribute(state), words)


@pytest.mark.parametrize("task", TASKS)
def test_held_out_outputs_are_the_margins_of_the_forest(task):
    problem = mixed_problem(task, holds_out=True)
    steps, forest = problem.transcript()
    site = Site(problem.preprocessing, problem.tables()[0])

    outputs = [site.held_out_outputs(state) for state, _ in steps]

    assert np.array_equal(outputs[-1], problem.margins(forest)[problem.held_out])


def test_a_site_does_not_read_its_table_again_after_binning():
    problem, reads = mixed_problem("multi"), []
    steps, _ = problem.transcript()
    [table] = problem.tables()
    site = Site(problem.preprocessing, replace(table, parts=lambda names: reads.append(1) or table.parts(names)))

    for state, _ in steps:
        site.contribute(state)

    assert len(reads) <= 1 + sum(Boosting(problem.preprocessing).progress(s).stage == "binning" for s, _ in steps)


def test_a_row_without_weight_is_like_no_row():
    problem = mixed_problem("regression", weighted=True)
    kept = np.flatnonzero(problem.rows.weights)
    without = replace(problem, rows=problem.rows.part(kept), held_out=problem.held_out[kept])

    assert encode_forest(problem.train()) == encode_forest(without.train())


def test_validation_rows_do_not_change_the_trees():
    problem = mixed_problem("regression", weighted=True, holds_out=True)
    kept = np.flatnonzero(~problem.held_out)
    without = replace(problem, rows=problem.rows.part(kept), held_out=problem.held_out[kept])

    assert encode_forest(replace(problem.train(), validation_loss=())) == encode_forest(without.train())


@pytest.mark.parametrize("exponents", [(38, 20), (400, 20), (20, 400)])
def test_a_scale_from_a_false_loss_is_an_error_and_never_wraps(exponents):
    problem = mixed_problem("regression")
    state = decode_state(problem.transcript()[0][-2][0])

    with pytest.raises(LearnerError, match="exceed the range"):
        Site(problem.preprocessing, problem.tables()[0]).contribute(encode_state(replace(state, exponents=exponents)))
