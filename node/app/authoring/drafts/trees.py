"""Adapts a draft to gradient-boosted trees, which accept many categories."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from node.app.authoring.drafts import templates
from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.settings import Settings
from node.base.messages import Message
from node.base.toml_text import one_line, to_toml
from node.learning.spec.recipe import canonical_json
from node.learning.spec.trees import Trees
from node.learning.trees.layout import CATEGORIES_MAX

PATIENCE: Final = 40
LISTED_BYTES_MAX: Final = 16 * 1024
"""Limit on the categories of all columns together: half of what the ledger accepts as a recipe."""
LISTED_MIN: Final = 8
"""The number of categories that a column may list, even if that exceeds `LISTED_BYTES_MAX`."""
RARE_NAMED_MAX: Final = 10
"""A comment names a column's unlisted categories if it has at most this many, and otherwise counts them."""


def tree_settings(label: Input, inputs: Sequence[Input]) -> Settings:
    """The default settings, with those that are worth tuning written out."""
    defaults, weights = Trees(kind="trees"), ""
    if label.kind == "boolean":
        weights = templates.POSITIVE_WEIGHT
    elif label.kind == "categorical":
        weights = templates.CLASS_WEIGHTS.format(name=one_line(to_toml((*label.categories, *label.rare)[-1])))
    sections = templates.TREES.format_map(defaults.model_dump()) + weights
    # Without such a column, both versions grow the same trees.
    if any(column.open or len(column.categories) > CATEGORIES_MAX for column in inputs):
        sections += templates.SHARED_PLACES
    patience = templates.TREE_PATIENCE.format(rounds=PATIENCE)
    return Settings(defaults.n_estimators, patience, sections, templates.TREE_PROTECTIONS)


def tree_inputs(inputs: Sequence[Input]) -> tuple[Input, ...]:
    """The columns with as many common categories as trees and a recipe can hold."""
    limit = CATEGORIES_MAX
    while True:
        columns = tuple(_most_common(column, limit) for column in inputs)
        size = len(canonical_json([column.categories for column in columns if column.is_taken]))
        if size <= LISTED_BYTES_MAX or limit <= LISTED_MIN:
            return columns
        limit //= 2


def _most_common(column: Input, limit: int) -> Input:
    """A closed column, as from a schema, keeps all its categories."""
    if not column.open:
        return column
    kept = set(sorted(column.categories, key=lambda name: -column.category_rows[name])[:limit])
    unlisted = len(column.categories) - len(kept) + len(column.rare)
    if len(kept) == len(column.categories) and unlisted <= RARE_NAMED_MAX:
        return column
    return replace(
        column,
        categories=tuple(name for name in column.categories if name in kept),
        rare=(),
        remarks=(Message.of("less common categories that are not listed: {count:,}", count=unlisted), *column.remarks),
    )
