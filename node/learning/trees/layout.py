"""The most words in a sum, which is fixed before the bins are known, and the features that each tree gets."""

import hashlib
import math
import struct
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from node.learning.spec.columns import PART_SIZES, Boolean, Categorical, Date
from node.learning.spec.forest import Feature
from node.learning.spec.open_categories import ADDED_PER_JOB_MAX
from node.learning.spec.recipe import Recipe
from node.learning.spec.trees import SHARED_PLACES_VERSION
from node.learning.trees import edges
from node.learning.trees.objectives import class_weights_of, outputs_of, settings_of
from node.learning.trees.words import INTEGER_WORDS, REAL_WORDS

BINS_MAX: Final = 256
"""A feature's bins fit one byte. Bin 0 is for missing values."""
CATEGORIES_MAX: Final = BINS_MAX - 1
CACHED_ORDERS_MAX: Final = 128


@dataclass(frozen=True, slots=True)
class Layout:
    """Upper bounds that follow from the recipe alone."""

    recipe: Recipe
    bins: tuple[int, ...]
    """Each feature's most bins, without the one for missing values."""
    is_wide: tuple[bool, ...]
    """Whether the feature is a numeric column, which usually fills its bins."""

    @staticmethod
    def of(recipe: Recipe, features: Sequence[Feature] | None = None) -> Layout:
        """Return the layout. Without the candidate `features`, an open column may have any number of categories."""
        known = {feature.column: len(feature.categories or ()) for feature in features or ()}
        bins: list[tuple[int, bool]] = []
        numeric = settings_of(recipe).max_bin - 1
        for column in recipe.inputs:
            if isinstance(column, Date):
                bins += [(min(PART_SIZES[part], numeric), False) for part in column.parts]
            elif isinstance(column, Categorical):
                count = known.get(column.name, CATEGORIES_MAX if column.open else len(column.categories))
                bins.append((min(count, CATEGORIES_MAX), False))
            else:
                bins.append((2, False) if isinstance(column, Boolean) else (numeric, True))
        return Layout(recipe, tuple(count for count, _ in bins), tuple(is_wide for _, is_wide in bins))

    @property
    def length(self) -> int:
        """The most words in a sum."""
        settings = settings_of(self.recipe)
        nodes = (1 << settings.max_depth) - 1 if settings.pipeline else 1 << settings.max_depth - 1
        wide = [bins + 1 for bins, is_wide in zip(self.bins, self.is_wide, strict=True) if is_wide]
        narrow = [bins + 1 for bins, is_wide in zip(self.bins, self.is_wide, strict=True) if not is_wide]
        slots = sum(sorted(wide[: self._wide_max] + narrow, reverse=True)[: self._sample_size(len(self.bins))])
        histograms = 2 * outputs_of(self.recipe) * nodes * slots
        reals = 2 + max(1, len(class_weights_of(self.recipe)))
        return REAL_WORDS * reals + INTEGER_WORDS * max(histograms, self._counts_max)

    def sample(self, usable: Sequence[int], tree: int) -> list[int]:
        """Return the sorted features of the forest's tree number `tree`."""
        order = _shuffled(tuple(usable), self.recipe.seed, tree)
        excess = set([index for index in order if self.is_wide[index]][self._wide_max :])
        return sorted([index for index in order if index not in excess][: self._sample_size(len(usable))])

    def is_contested(self, categories: int) -> bool:
        """Whether members vote on which of a column's candidate categories get a bin."""
        return categories > CATEGORIES_MAX and settings_of(self.recipe).version >= SHARED_PLACES_VERSION

    def _sample_size(self, features: int) -> int:
        # With one feature per tree, the model could learn no interaction.
        return min(features, max(2, math.ceil(settings_of(self.recipe).colsample_bytree * features - 1e-9)))

    @property
    def _wide_max(self) -> int:
        """To bound the length of a sum, a tree gets at most one numeric column more than its share."""
        return math.ceil(settings_of(self.recipe).colsample_bytree * sum(self.is_wide)) + 1

    @property
    def _counts_max(self) -> int:
        columns = [column for column in self.recipe.inputs if isinstance(column, Categorical)]
        added = ADDED_PER_JOB_MAX if any(column.open for column in columns) else 0
        categories = sum(len(column.categories) for column in columns) + added
        votes = categories if self.is_contested(categories) else 0
        return 2 + categories + votes + sum(map(edges.counts_max, self.bins))


@lru_cache(CACHED_ORDERS_MAX)
def _shuffled(features: tuple[int, ...], seed: int, tree: int) -> tuple[int, ...]:
    """Cached, because every level of the tree needs it."""
    return tuple(sorted(features, key=lambda at: hashlib.sha256(struct.pack("<3Q", seed, tree, at)).digest()))
