"""The rules that `[privacy]` imposes on the other fields of a recipe."""

from collections.abc import Sequence
from typing import Final, Protocol

from node.base.limits import GROUP_IDS
from node.learning.spec.columns import Column, Numeric
from node.learning.spec.families import Family
from node.learning.spec.models import Model, Program
from node.learning.spec.settings import SCRIPT_PRIVACY, Latest, Privacy
from node.learning.spec.site_arguments import NOT_PRIVATE

SUMS_NOT_PRIVATE: Final = (
    "a private script cannot call lepton.sum, because its totals are exact; use constants that are public knowledge"
)
SCRIPT_NOT_PRIVATE: Final = (
    "the script trains with its own loop, in which Lepton cannot clip each example's gradient; train with "
    "lepton.private(model, optimizer, dataset, loss), as docs/private-scripts.md shows"
)


class _Recipe(Protocol):
    """What these rules read of a `Recipe`, whose module imports this one."""

    @property
    def privacy(self) -> Privacy | None: ...
    @property
    def privacy_unit(self) -> str | None: ...
    @property
    def unit_column(self) -> str | None: ...
    @property
    def held_out(self) -> bool | str | Latest: ...
    @property
    def columns(self) -> Sequence[Column]: ...
    @property
    def declared_numeric(self) -> Sequence[Numeric]: ...
    @property
    def label_name(self) -> str: ...
    @property
    def weight(self) -> str | None: ...
    @property
    def model(self) -> Model: ...
    @property
    def family(self) -> Family: ...
    @property
    def uses_load_data(self) -> bool: ...
    @property
    def is_version_1(self) -> bool: ...


def check_privacy(recipe: _Recipe) -> None:
    """Raise `ValueError` for the first rule that a private recipe breaks."""
    _check_public_encoding(recipe)
    _check_site_arguments(recipe)
    _check_script(recipe)
    _check_unit(recipe)


def _check_site_arguments(recipe: _Recipe) -> None:
    if recipe.privacy is not None and isinstance(recipe.model, Program) and recipe.model.site_arguments:
        raise ValueError(f"privacy: {NOT_PRIVATE}; remove [recipe.model.site_arguments]")


def _check_public_encoding(recipe: _Recipe) -> None:
    if recipe.privacy is None:
        return
    if unbounded := [column.name for column in recipe.declared_numeric if column.range is None]:
        raise ValueError(
            "privacy: a private job computes no statistics, so every numeric column needs a `range` from public "
            f"knowledge; add one to {', '.join(unbounded)}"
        )
    if not isinstance(recipe.held_out, bool | str):
        raise ValueError(
            "privacy: with held_out.latest, one row could change which others are trained on; "
            "set held_out to true, false or a column name"
        )


def _check_script(recipe: _Recipe) -> None:
    if recipe.privacy is None:
        return
    if not recipe.family.is_resident:
        if given := [name for name in SCRIPT_PRIVACY if name in recipe.privacy.model_dump()]:
            raise ValueError(f"privacy: {given[0]} belongs in [recipe.training], unless the job runs a training script")
        return
    assert isinstance(recipe.model, Program), "a script is a program"
    # This only spares the proposer a job that nobody can approve. An approval checks the running script.
    if recipe.model.source and "private" not in recipe.model.source:
        raise ValueError(f"privacy: {SCRIPT_NOT_PRIVATE}")
    if recipe.model.sums:
        raise ValueError(f"privacy: {SUMS_NOT_PRIVATE}")
    if recipe.privacy.unit is not None:
        raise ValueError(
            "privacy: a private script protects single examples, so it cannot have a `unit`; remove that, or write a "
            "program with build_model and load_data"
        )


def _check_unit(recipe: _Recipe) -> None:
    if (unit := recipe.privacy_unit) is None:
        return
    if recipe.uses_load_data and unit != GROUP_IDS:
        raise ValueError(
            f"privacy: unit cannot name the column {unit}, because the program's load_data decides what an example "
            f'is; declare `columns` instead, or define group_ids(data, config) and set unit = "{GROUP_IDS}"'
        )
    if not recipe.uses_load_data and unit == GROUP_IDS:
        raise ValueError(
            f'privacy: unit = "{GROUP_IDS}" means the function of a program with load_data; name the id column '
            f"instead, and rename it if it is called {GROUP_IDS}"
        )
    if unit == GROUP_IDS and recipe.is_version_1:
        raise ValueError(f"privacy: a program with start version 1 has no {GROUP_IDS}; propose it as a new job")
    if recipe.unit_column is not None and unit in (recipe.label_name, recipe.weight, *(c.name for c in recipe.columns)):
        raise ValueError(f"privacy: the unit {unit} cannot also be an input, the label or the weight")
    if isinstance(recipe.held_out, str) and recipe.held_out != recipe.unit_column:
        raise ValueError(
            f"held_out: a split by {recipe.held_out} could divide a person's rows; set held_out = true, which splits "
            f"by the privacy unit {unit}"
        )
