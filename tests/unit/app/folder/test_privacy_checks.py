"""Recognizing ambiguous recipes."""

from types import SimpleNamespace

import pytest

from node.app.consent.datasets.privacy_checks import why_inconsistent


@pytest.mark.parametrize(
    ("recipe", "is_refused"),
    [
        (b'{"seed":0}', False),
        (b'{"seed":0,"seed":0}', True),
        (b'{"model":{"kind":"logistic","kind":"program"}}', True),
        ('{"seed":0}'.encode("utf-8-sig"), True),
        ('{"seed":0}'.encode("utf-16"), True),
    ],
)
def test_a_recipe_that_parsers_could_read_differently_is_refused(recipe, is_refused):
    job = SimpleNamespace(terms=SimpleNamespace(recipe=recipe), privacy_cost=None, proposer="east", study=None)

    assert ("cannot be shown as it would be run" in (why_inconsistent(job) or "")) is is_refused
