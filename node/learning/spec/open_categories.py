"""Open columns: the categories that members add to a recipe's list in round 0, and their union.

Every participant must derive the same union from untrusted lists. Nothing here depends on the Unicode database, which
differs between Python versions: otherwise one member could make the others disagree with a recently added character.
"""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

from node.base.ml.ports import LearnerError
from node.learning.spec.columns import Categorical
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import SHARED_PLACES_VERSION, Trees

TIER: Final = 64
"""A member lists its categories in tiers of this size, from common to rare. Each is sorted, to hide the frequencies."""
ADDED_PER_JOB_MAX: Final = 4096
NAME_BYTES_MAX: Final = 128
"""Limit on a name in UTF-8. With `ADDED_PER_JOB_MAX`, it keeps the union within a model file's header."""

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters, line separators, bidirectional overrides and surrogates."""
_PADDED_INTEGER: Final = re.compile(r"-?[0-9]+\.0+")
"""The reader turns 12.0 into 12."""

Categories = Mapping[str, Sequence[str]]
"""Category names by column."""


class Limits(NamedTuple):
    """How many categories one member may add."""

    per_column: int
    per_member: int


def limits_of(model: object) -> Limits:
    """Return the limits for a recipe's model. The most names of the greatest length fit a member's statistics."""
    fills_bins = isinstance(model, Trees) and model.version >= SHARED_PLACES_VERSION
    return Limits(255, 2048) if fills_bins else Limits(64, 512)


def open_columns(recipe: Recipe) -> list[Categorical]:
    """Return the columns to which members add categories: none if the model's inputs are fixed before round 0."""
    if recipe.start is not None or isinstance(recipe.model, Program):
        return []
    return [column for column in recipe.columns if isinstance(column, Categorical) and column.open]


@lru_cache(maxsize=16)
def has_open_columns(recipe: bytes) -> bool:
    """Whether members add categories under an encoded recipe. Under an invalid one, they send nothing."""
    try:
        return bool(open_columns(JobSpec.parse(recipe).recipe))
    except LearnerError:
        return False


def can_add(column: Categorical, name: str) -> bool:
    """Whether a member may add this name to an open column."""
    return (
        _CONTROL.search(name) is None
        and 0 < len(name.encode()) <= NAME_BYTES_MAX
        and _PADDED_INTEGER.fullmatch(name) is None
        and name not in column.categories
        and name not in column.missing
    )


def are_valid_additions(column: Categorical, names: Sequence[str]) -> bool:
    """Whether all names can be added, and are unique and sorted."""
    return list(names) == sorted(set(names)) and all(can_add(column, name) for name in names)


def check_additions(recipe: Recipe, added: Categories) -> None:
    """Validate what one member adds. Raises `ValueError`, whose message never quotes the untrusted names."""
    columns = {column.name: column for column in open_columns(recipe)}
    if not added.keys() <= columns.keys():
        raise ValueError("adds categories to a column that is not open")
    counts = [len(names) for names in added.values()]
    per_column, per_member = limits_of(recipe.model)
    if max(counts, default=0) > per_column or sum(counts) > per_member:
        raise ValueError(f"adds more than {per_column} categories to a column, or {per_member} in total")
    for name, names in added.items():
        if tuple(names) != in_tiers(names) or not are_valid_additions(columns[name], sorted(names)):
            raise ValueError("adds categories that are invalid, repeated or unsorted")


def in_tiers(ranked: Sequence[str]) -> tuple[str, ...]:
    """Sort each tier of a list of names."""
    return tuple(name for start in range(0, len(ranked), TIER) for name in sorted(ranked[start : start + TIER]))


def union(members: Sequence[Categories], limit: int = ADDED_PER_JOB_MAX) -> dict[str, tuple[str, ...]]:
    """Merge the members' lists into sorted ones with at most `limit` names in total.

    Members and columns take turns, so that a long list cannot crowd out the others. Of names that differ only in ASCII
    case, the first is kept.
    """
    turns = sorted(
        (rank, column, name) for added in members for column, names in added.items() for rank, name in enumerate(names)
    )
    chosen: dict[tuple[str, bytes], str] = {}
    for _, column, name in turns:
        if len(chosen) == limit:
            break
        chosen.setdefault((column, name.encode().lower()), name)
    merged: dict[str, list[str]] = {}
    for (column, _), name in chosen.items():
        merged.setdefault(column, []).append(name)
    return {column: tuple(sorted(names)) for column, names in merged.items()}
