"""Conversions between (ε, δ) and the ledger's privacy cost."""

import math

import pytest

from node.base.ml.accounting import cost_of, epsilon_of, noise_multiplier


def delta_by_erfc(cost, epsilon):
    mu = math.sqrt(cost / 1e6)
    first, second = (math.erfc((epsilon / mu + sign * mu / 2) / math.sqrt(2)) / 2 for sign in (-1, 1))
    return first - math.exp(epsilon) * second


@pytest.mark.parametrize(("epsilon", "cost"), [(1, 71_851), (4, 855_497), (8, 2_775_657)])
def test_known_costs(epsilon, cost):
    assert cost_of(epsilon) == cost
    assert epsilon_of(cost) == epsilon


@pytest.mark.parametrize("epsilon", [0.1, 2.5, 50, 300])
@pytest.mark.parametrize("delta", [1e-12, 1e-5, 0.7])
def test_the_cost_is_the_largest_that_keeps_the_guarantee(epsilon, delta):
    cost = cost_of(epsilon, delta)

    assert delta_by_erfc(cost, epsilon) <= delta < delta_by_erfc(cost + 1, epsilon)
    assert epsilon_of(cost, delta) <= epsilon < epsilon_of(cost + 1, delta)


def test_extreme_values_do_not_overflow():
    assert cost_of(1e-9) == 0 == epsilon_of(0)
    assert epsilon_of(cost_of(1000, 1e-300), 1e-300) == 1000
    assert math.isfinite(epsilon_of(2**64))


def test_noise_grows_with_the_root_of_the_steps():
    assert noise_multiplier(250_000, 100) == 20


@pytest.mark.parametrize(("epsilon", "delta"), [(-1, 1e-5), (math.nan, 1e-5), (math.inf, 1e-5), (1, 0), (1, 1)])
def test_invalid_settings_are_rejected(epsilon, delta):
    with pytest.raises(ValueError, match="must be"):
        cost_of(epsilon, delta)


def test_replacing_a_row_doubles_mu_and_weakens_epsilon_as_documented():
    assert epsilon_of(4 * cost_of(4)) == pytest.approx(9.1, abs=0.05)
