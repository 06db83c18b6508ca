"""A continued or compared script must freeze the same tensors as before, up to rounding."""

import pytest
import torch

from node.app.jobs.changed_code import require_same_layout
from node.app.jobs.continuation import ContinuationError
from node.base.ml.ports import LearnerError
from node.base.sandbox.bundle import SINGLE_FILE, pack
from node.learning.evaluation.same_rows import _has_same_unshared_layers
from node.learning.script.frozen import encode_sketches
from node.learning.script.layout import FROZEN_FILE, LAYOUT_FILE, Layout
from node.learning.spec.families import SCRIPT
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe

pytestmark = pytest.mark.tier("ci")


def source(factor):
    layout = Layout({"head": "float32[2]"}, {}, {}, [], [], f"digest {factor}", is_complete=False)
    sketches = encode_sketches({"base.weight": factor * torch.arange(100.0)})
    return pack(SINGLE_FILE, {SINGLE_FILE: "pass", LAYOUT_FILE: layout.encode(), FROZEN_FILE: sketches.decode()})


def test_a_changed_frozen_tensor_is_named_unless_it_is_only_rounded():
    require_same_layout(source(1), source(1.000001))

    with pytest.raises(ContinuationError, match=r"trained: `base\.weight`\."):
        require_same_layout(source(1), source(2))


def trained(parameters):
    layout = Layout(parameters, {}, {}, [], [], "digest", is_complete=False)
    return pack(SINGLE_FILE, {SINGLE_FILE: "pass", LAYOUT_FILE: layout.encode()})


@pytest.mark.parametrize(
    ("parameters", "misfit"),
    [
        ({"head": "float32[2]", "body": "float32[3]"}, r"`body` has shape \[3\], but is absent, frozen or excluded in"),
        ({}, r"`head` is absent, frozen or excluded, but has shape \[2\] in"),
        ({"head": "float32[4]"}, r"`head` has shape \[4\], but has shape \[2\] in"),
    ],
    ids=["added or unfrozen", "removed or frozen", "reshaped"],
)
def test_a_tensor_that_no_longer_fits_is_named_with_the_way_to_a_new_job(parameters, misfit):
    with pytest.raises(LearnerError, match=f"{misfit} .* export the model and propose a new job"):
        require_same_layout(trained({"head": "float32[2]"}), trained(parameters))


def recipe(factor):
    program = Program.model_construct(kind="program", source=source(factor), config=dict.fromkeys(SCRIPT.markers, ""))
    return Recipe.model_construct(model=program)


def test_a_comparison_allows_the_same_rounding():
    assert _has_same_unshared_layers(recipe(1), recipe(1.000001))
    assert not _has_same_unshared_layers(recipe(1), recipe(2))
