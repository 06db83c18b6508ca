"""A simulation's verdict and standard errors."""

import numpy as np
import pytest

from node.api.simulation.result import Baselines, RoundScores, Scores, Simulation, SiteShare

SITES = {"east": SiteShare(300, 0.75), "west": SiteShare(100, 0.25)}
ERRORS = {"east": 0.04, "west": 0.08}


def simulation(alone, centralized):
    best = RoundScores(0.75, {"east": 0.8, "west": 0.6}, {}, 3, {})
    local = {site: Scores(alone, {site: alone}, {}) for site in SITES}
    baselines = Baselines(local, Scores(centralized, {}, {}))
    return Simulation("auc", True, SITES, (best,), best, b"", baselines=baselines, standard_errors=ERRORS)


def test_the_error_of_the_mean_is_the_spread_of_weighted_means():
    draws = np.random.default_rng(0).normal(0, list(ERRORS.values()), (20_000, 2))

    spread = np.average(draws, axis=1, weights=[300, 100]).std()

    assert simulation(0.6, 0.76).standard_error == pytest.approx(spread, rel=0.02)


@pytest.mark.parametrize(
    ("alone", "centralized", "comparison"),
    [
        (0.6, 0.76, "better than training alone (0.600), and within a standard error of centralized training (0.760)"),
        (0.75, 0.9, "equal to training alone (0.750), and worse than centralized training (0.900)"),
    ],
)
def test_the_verdict_calls_no_difference_within_the_noise(alone, centralized, comparison):
    assert simulation(alone, centralized).verdict() == [
        "Simulated 2 sites. The federated model scores auc 0.750 ± 0.036.",
        f"That is {comparison}.",
    ]


def test_errors_are_printed_beside_the_weighted_mean_but_are_not_in_the_json():
    result = simulation(0.6, 0.76)

    assert str(result).splitlines()[-1].split()[:4] == ["weighted", "mean", "0.750", "0.036"]
    assert "error" not in str(result.to_json())
