"""A simulation's mean score."""

import pytest

from node.api.simulation.result import SiteShare, _weighted_mean
from node.base.ml.selection import Selection
from node.ledger.contracts.training.scores import published_score


@pytest.mark.parametrize(("trimmed", "expected"), [(0, 0.6), (1, 0.52), (2, None)])
def test_the_mean_is_the_score_that_members_publish(trimmed, expected):
    rows, scores = {"a": 100, "b": 200, "c": 400, "d": 300}, {"a": 0.1, "b": 0.4, "c": 0.6, "d": 0.9}
    selection = Selection("auc", True, (0, 1))
    steps = {site: selection.steps_of(score) for site, score in scores.items()}

    mean = _weighted_mean(scores, {site: SiteShare(count, 0.25) for site, count in rows.items()}, trimmed)

    assert mean == pytest.approx(expected) == published_score(steps, rows, trimmed, selection)
