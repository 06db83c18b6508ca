"""Dividing a table among sites."""

from pathlib import Path

import numpy as np
import pytest

from node.api.simulation.partition import site_names
from node.learning.data.split import deal

CLASSES = np.repeat(np.arange(5), [1000, 500, 300, 199, 1])


def counts(places, sites):
    return np.array([np.bincount(CLASSES[places == site], minlength=5) for site in range(sites)])


def test_without_skew_every_site_has_the_same_mix():
    assert np.ptp(counts(deal(CLASSES, 7, None, 0), 7), axis=0).max() == 1


@pytest.mark.parametrize("skew", [1e-4, 0.1, 1, 100])
@pytest.mark.parametrize("seed", range(3))
def test_skewed_sites_have_about_the_same_size(skew, seed):
    sizes = counts(deal(CLASSES, 10, skew, seed), 10).sum(axis=1)

    assert sizes.sum() == len(CLASSES)
    assert np.abs(sizes - 200).max() <= 5


def test_a_lower_concentration_is_more_unequal():
    def distance(skew):
        return np.abs(counts(deal(CLASSES, 10, skew, 0), 10) / 200 - np.bincount(CLASSES) / 2000).sum(1).mean()

    assert distance(0.1) > distance(1) > distance(100)
    assert distance(0.1) > 0.8 > 0.15 > distance(100)


def test_the_seed_determines_the_division():
    assert (deal(CLASSES, 4, 0.5, 1) == deal(CLASSES, 4, 0.5, 1)).all()
    assert (deal(CLASSES, 4, 0.5, 1) != deal(CLASSES, 4, 0.5, 2)).any()


def test_sites_are_named_in_ascii_letters():
    files = [("", Path(f"{city}.csv")) for city in ("Tromsø", "Łódź", "São Paulo", "Gießen")]

    assert site_names(files) == ["tromso", "lodz", "sao-paulo", "giessen"]
