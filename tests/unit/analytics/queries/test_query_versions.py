"""Version 1 stays as it was released, and a recipe names its version."""

import hashlib
from dataclasses import replace

import pytest

from node.analytics.errors import AnalyticsError
from node.analytics.queries.registry import computation_for
from node.analytics.spec.descriptive import Count, Crosstab, Histogram, Table1
from node.analytics.spec.query import version_for
from node.analytics.spec.recipe import decode_recipe, encode_recipe, recipe_version
from tests.tools.descriptive import Study, run_federated, trial

QUERIES = [
    Count(),
    Table1(variables=("stage", "sex"), by="rare"),
    Table1(variables=("rare",), by="site"),
    Crosstab(row="rare", column="arm"),
    Crosstab(row="uneven", column="arm"),
    Histogram(column="age", by="rare"),
    Histogram(column="age", by="site"),
]
RELEASED = "ef97920df729d3e77f8a69b8663c0f4a2f0088d5b803058e4685ffb106f647d1"
"""Computed by release 0.4.0."""


def test_version_1_has_the_released_rounds_and_states():
    columns = trial() | {"rare": ["a"] * 60 + ["b"] * 2 + ["c"] * 178, "uneven": ["a"] * 9 + ["b"] * 40 + ["c"] * 191}
    digest = hashlib.sha256()
    for options in [{}, {"sites": 2}, {"per_site_rules": True}]:
        study = Study(columns, cuts=range(30, 80, 3), **options)
        for query in QUERIES:
            analysis = replace(study.analysis(query), version=1)
            computation = computation_for(analysis)
            digest.update(repr((computation.length, computation.rounds_max)).encode())
            digest.update(b"".join(run_federated(analysis, study.frames).files))

    assert digest.hexdigest() == RELEASED


@pytest.mark.parametrize(("protocol", "version"), [(3, 1), (4, 2), (5, 3), (6, 4)])
def test_a_recipe_has_the_version_of_its_protocol(protocol, version):
    recipe = encode_recipe(Count(), version_for(protocol))

    assert recipe == b'{"algorithm":"statistics","query":{"kind":"count"},"version":%d}' % version
    assert (decode_recipe(recipe), recipe_version(recipe)) == (Count(), version)


@pytest.mark.parametrize("version", [0, 5, True, 2.0, "2"])
def test_an_unknown_version_is_rejected(version):
    with pytest.raises(AnalyticsError, match="newer release"):
        decode_recipe(encode_recipe(Count(), version))
