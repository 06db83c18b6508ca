"""The rules that relate a recipe's fields to each other and to its model's family."""

from difflib import get_close_matches
from typing import TYPE_CHECKING, Final

from node.base.limits import GROUP_IDS
from node.learning.spec.columns import Boolean, Categorical, Numeric, Survival
from node.learning.spec.families import Feature
from node.learning.spec.trees import Trees
from node.ml.metrics import BUILT_IN_METRICS, C_INDEX
from node.ml.selection import LOSS

if TYPE_CHECKING:
    from node.learning.spec.recipe import Recipe

CLASSES_MIN: Final = 2
WITHOUT_LABEL: Final = "remove `label` from the job and define loss(model, batch)"
"""The advice for a program whose examples or outputs do not fit the job's label."""
SURVIVAL_NOT_PRIVATE: Final = (
    "a survival job cannot be differentially private, because the Cox loss compares rows with each other, so clipping "
    "per-row gradients does not bound one row's influence"
)


def check_recipe(recipe: "Recipe") -> None:
    """Raise `ValueError` for the first rule that the recipe breaks."""
    _check_family(recipe)
    _check_tree_weights(recipe)
    _check_columns(recipe)
    _check_constraints(recipe)
    _check_open(recipe)
    _check_survival(recipe)
    _check_metric(recipe)
    _check_privacy(recipe)
    _check_unit(recipe)


def _check_family(recipe: "Recipe") -> None:
    family = recipe.family
    if given := sorted(family.inapplicable.keys() & recipe.model_fields_set):
        raise ValueError(f"{given[0]}: {family.inapplicable[given[0]]}")
    if recipe.privacy is not None:
        family.require(Feature.PRIVACY, ValueError, where="privacy")
    if isinstance(recipe.label, Survival):
        family.require(Feature.SURVIVAL, ValueError, where="label")
    if names := ", ".join(column.name for column in recipe.numeric if column.transform != "none"):
        family.require(Feature.TRANSFORM, ValueError, where="transform", columns=names)
    if recipe.metric is not None and recipe.metric.name != LOSS:
        family.require(Feature.METRIC, ValueError, where="metric", metric=recipe.metric.name)


def _check_tree_weights(recipe: "Recipe") -> None:
    if not isinstance(recipe.model, Trees):
        return
    if unknown := sorted(set(recipe.model.class_weights) - set(recipe.classes)):
        advice = "; for a 0/1 label, use scale_pos_weight" if isinstance(recipe.label, str) else ""
        raise ValueError(f"model: class_weights lists {unknown[0]}, which is not a class of the label{advice}")
    if not isinstance(recipe.label, str) and recipe.model.scale_pos_weight != 1:
        advice = "for classes, use class_weights" if recipe.classes else "to weight rows, set `weight` in [recipe]"
        raise ValueError(f"model: scale_pos_weight requires a 0/1 label; {advice}")


def _check_constraints(recipe: "Recipe") -> None:
    if not isinstance(recipe.model, Trees):
        return
    columns = {column.name: column for column in recipe.columns}
    for name, direction in recipe.model.monotone_constraints.items():
        if name not in columns:
            closest = get_close_matches(name, columns, n=1)
            advice = f"did you mean {closest[0]}?" if closest else "remove it, or add it to `columns`"
            raise ValueError(f"model: monotone_constraints lists {name}, which is not an input column; {advice}")
        if direction and not isinstance(columns[name], Numeric | Boolean):
            cause = "categories have no order" if columns[name].kind == "categorical" else "a date's parts are cyclic"
            raise ValueError(
                f"model: monotone_constraints cannot apply to {name}, because {cause}; remove the constraint, or "
                "convert the column to numbers"
            )
        if direction and len(recipe.classes) > CLASSES_MIN:
            raise ValueError(
                f"model: monotone_constraints needs a numeric label or two classes, but {recipe.label_name} has "
                f"{len(recipe.classes)}, whose probabilities cannot all move in one direction; remove the constraints, "
                "or predict one class against the rest"
            )


def _check_columns(recipe: "Recipe") -> None:
    if not recipe.columns and not recipe.family.runs_program:
        raise ValueError("columns: at least one is required, unless the model is a program with load_data")
    if recipe.columns and recipe.label is None:
        raise ValueError("label: required, unless the model is a program with load_data")
    names = [column.name for column in recipe.columns]
    repeated = sorted({name for name in names if names.count(name) > 1})
    if repeated:
        raise ValueError(f"columns: {', '.join(repeated)} declared more than once")
    if recipe.label_name in names:
        raise ValueError(f"columns: the label {recipe.label_name} cannot also be an input")
    if recipe.weight in (*names, recipe.label_name):
        raise ValueError(f"weight: {recipe.weight} cannot also be an input or the label")
    if unknown := sorted(set(recipe.training.class_weights) - set(recipe.classes)):
        raise ValueError(f"training: class_weights lists {unknown[0]}, which is not a class of the label")
    if recipe.classes and len(recipe.classes) < CLASSES_MIN:
        raise ValueError(f"label: needs at least {CLASSES_MIN} classes; for a 0/1 label, give only the column name")
    if recipe.standardize_targets and not isinstance(recipe.label, Numeric):
        raise ValueError("standardize_targets: requires a numeric label")
    if not isinstance(recipe.label, str) and recipe.training.positive_weight != 1:
        raise ValueError("training: positive_weight requires a 0/1 label")


def _check_open(recipe: "Recipe") -> None:
    if isinstance(recipe.label, Categorical) and recipe.label.open:
        raise ValueError("label: cannot be open; list all classes in `categories`")
    names = ", ".join(column.name for column in recipe.columns if isinstance(column, Categorical) and column.open)
    if names and recipe.privacy is not None:
        advice = f"list all categories and remove `open = true` from {names}"
        raise ValueError(f"privacy: a private job cannot share the names of categories; {advice}")


def _check_survival(recipe: "Recipe") -> None:
    if not isinstance(recipe.label, Survival):
        return
    if recipe.privacy is not None:
        raise ValueError(f"privacy: {SURVIVAL_NOT_PRIVATE}")
    if recipe.uses_load_data:
        raise ValueError(f"label: a survival label needs `columns`; with load_data, {WITHOUT_LABEL}")
    if recipe.label.event in (recipe.label.name, recipe.weight, *(column.name for column in recipe.columns)):
        raise ValueError(f"label: the event {recipe.label.event} cannot also be the time, the weight or an input")


def _check_metric(recipe: "Recipe") -> None:
    if recipe.metric is None:
        return
    if not recipe.held_out:
        raise ValueError("metric: requires held_out, because models are evaluated on held-out rows")
    regression = ("r_squared", "mean_error")
    known = [LOSS, *(name for name in BUILT_IN_METRICS if (name not in regression) == recipe.is_classification)]
    known = [LOSS, C_INDEX] if isinstance(recipe.label, Survival) else known
    if not recipe.family.runs_program and recipe.metric.name not in known:
        raise ValueError(f"metric: name must be one of {', '.join(known)}, unless a program's evaluate returns it")


def _check_privacy(recipe: "Recipe") -> None:
    if recipe.privacy is None:
        return
    if unbounded := [column.name for column in recipe.numeric if column.range is None]:
        raise ValueError(
            "privacy: a private job computes no statistics, so every numeric column needs a `range` from public "
            f"knowledge; add one to {', '.join(unbounded)}"
        )
    if not isinstance(recipe.held_out, bool | str):
        raise ValueError(
            "privacy: with held_out.latest, one row could change which others are trained on; "
            "set held_out to true, false or a column name"
        )


def _check_unit(recipe: "Recipe") -> None:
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
