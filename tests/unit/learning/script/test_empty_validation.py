"""The scores of a member that has no validation examples."""

import math

import pytest
from torch import nn

from node.learning.script import validator


@pytest.mark.parametrize("dice", [1.0, (0, 0), (1, 1)])
def test_a_score_of_no_examples_is_undefined_in_a_job(monkeypatch, dice):
    monkeypatch.setattr(validator, "in_job", lambda: True)

    measurement = validator.Validator(nn.Linear(1, 1), lambda: {"dice": dice}, has_no_examples=True).measure()

    assert math.isnan(measurement.scores["dice"])
    assert measurement.has_finite_outputs
