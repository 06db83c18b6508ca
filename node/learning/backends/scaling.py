"""Derives a preprocessing from rows in this process, as round 0 does from the members' statistics."""

from collections.abc import Sequence

from node.base.types import OrgId
from node.learning.backends.interface import Model
from node.learning.data.features import statistics_of
from node.learning.data.rows import Rows
from node.learning.spec.recipe import Recipe
from node.learning.spec.statistics import Scaling, combine
from node.learning.training.initial_model import prepare_from


def initial_model(recipe: Recipe, start: bytes, rows: Rows, *, is_protected: bool = False) -> Model:
    """Return the preprocessing that these rows alone yield, and the initial parameters. Raises `LearnerError`."""
    return prepare_from(recipe, local_scaling(recipe, [rows], is_protected=is_protected), start)


def local_scaling(recipe: Recipe, members: Sequence[Rows], *, is_protected: bool = False) -> Scaling:
    """Combine the statistics of each member's rows. Raises `LearnerError`."""
    names = ["alone"] if len(members) == 1 else [f"m{index}" for index in range(len(members))]
    blobs = {
        OrgId(name): statistics_of(recipe, rows, withhold=is_protected)
        for name, rows in zip(names, members, strict=True)
    }
    return combine(recipe, blobs, withheld=False)
