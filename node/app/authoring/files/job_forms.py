"""What a model's family changes in its job files: where the hyperparameters are, and how rounds are counted."""

from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Any, ClassVar, Final

from node.app.authoring.files import tree_job
from node.app.authoring.files.about_table import AboutTable
from node.app.authoring.files.forecast_job import why_series_too_new
from node.app.authoring.files.omissions import omitted
from node.learning.script.environment import UNWRAPPED_SETTING, UNWRAPPED_SINCE
from node.learning.spec.columns import CHECKBOX_SINCE, ZONE_SINCE, zones_of
from node.learning.spec.families import TREES, Family, family_of
from node.learning.spec.fields import StrictModel
from node.learning.spec.history import SERIES_SINCE
from node.learning.spec.models import Program
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import PRIVATE_SCRIPTS_SINCE, PRIVATE_TUNING_SINCE, STEPS_SINCE, Training
from node.learning.spec.site_arguments import SITE_ARGUMENTS_SINCE
from node.learning.spec.trees import Trees


class JobForm:
    """The usual form: the file's rounds are the ledger's, and not part of the recipe. Methods raise `ValueError`."""

    settings: ClassVar[tuple[str, type[StrictModel]]] = ("recipe.training", Training)
    """The table that has the hyperparameters, and its fields."""
    has_rounds_in_recipe: ClassVar[bool] = False
    default_search: ClassVar[Mapping[str, Any]] = {}
    """The ranges of a hyperparameter search, if the default of the program `search`, in `training`, cannot apply."""

    def normalize(self, job: Mapping[str, Any]) -> Mapping[str, Any]:
        """Move other spellings of `rounds` and `patience` to the top of the file."""
        return job

    def with_rounds(self, recipe: Mapping[str, Any], rounds: int, patience: int | None) -> dict[str, Any]:
        """The file's recipe as the ledger gets it."""
        return dict(recipe)

    def ledger_rounds(self, recipe: Recipe, rounds: int) -> int:
        """The `rounds` in the terms of a job whose file has `rounds`."""
        return rounds

    def file_rounds(self, recipe: Recipe, rounds: int) -> int:
        """The inverse of `ledger_rounds`."""
        return rounds

    def for_protocol(self, recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
        """The file's recipe without the improvements that the network cannot use yet, and notes that say so."""
        recipe, zone_notes = without_zones(recipe, protocol)
        recipe, tuning_notes = without_private_tuning(recipe, protocol)
        return recipe, (*zone_notes, *tuning_notes)

    def why_too_new(self, recipe: Recipe, protocol: int) -> str:
        """Why the recipe needs a later protocol version, if it does."""
        if recipe.series_fields and protocol < SERIES_SINCE:
            return (
                f"`{recipe.series_fields[0]}` needs protocol version {SERIES_SINCE}, but the network has {protocol}. "
                f"Run `lepton network upgrade`. Or remove {', '.join(recipe.series_fields)} from the recipe, and split "
                'with held_out = "COLUMN" or held_out = { latest = "COLUMN" }'
            )
        if recipe.privacy is not None and recipe.family.is_resident and protocol < PRIVATE_SCRIPTS_SINCE:
            return (
                f"a private script needs protocol version {PRIVATE_SCRIPTS_SINCE}, but the network has {protocol}. Run "
                "`lepton network upgrade`"
            )
        if problem := why_not_unwrapped(recipe, protocol):
            return f"{problem}. Or draft the job again as a member, with `lepton --dir FOLDER job new --force`"
        if problem := why_no_site_arguments(recipe, protocol):
            return f"{problem}. Or remove [recipe.model.site_arguments]"
        if recipe.checkboxes and protocol < CHECKBOX_SINCE:
            return (
                f"column {recipe.checkboxes[0]}: `checkbox` needs protocol version {CHECKBOX_SINCE}, but the network "
                f"has {protocol}. Run `lepton network upgrade`. Or remove that line, and fill in the empty cells with "
                'lepton data convert (type = "checkbox")'
            )
        zoned = list(zones_of(recipe.columns))
        if zoned and protocol < ZONE_SINCE:
            return (
                f"column {zoned[0]}: `zone` needs protocol version {ZONE_SINCE}, but the network has {protocol}. Run "
                "`lepton network upgrade`"
            )
        if recipe.training.steps_per_round is not None and protocol < STEPS_SINCE:
            return (
                f"`steps_per_round` needs protocol version {STEPS_SINCE}, but the network has {protocol}. Run "
                "`lepton network upgrade`, or use `epochs`"
            )
        return why_series_too_new(recipe, protocol)


class _TreeForm(JobForm):
    settings = ("recipe.model", Trees)
    has_rounds_in_recipe = True
    default_search: ClassVar[Mapping[str, Any]] = {
        "model.learning_rate": {"least": 0.03, "most": 0.3, "log": True},
        "model.max_depth": {"least": 3, "most": 8},
    }

    def normalize(self, job: Mapping[str, Any]) -> Mapping[str, Any]:
        return tree_job.with_top_level_rounds(job)

    def with_rounds(self, recipe: Mapping[str, Any], rounds: int, patience: int | None) -> dict[str, Any]:
        return tree_job.recipe_with_rounds(recipe, rounds, patience)

    def ledger_rounds(self, recipe: Recipe, rounds: int) -> int:
        return tree_job.sums_of(recipe)

    def file_rounds(self, recipe: Recipe, rounds: int) -> int:
        assert isinstance(recipe.model, Trees)
        return recipe.model.n_estimators

    def for_protocol(self, recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
        recipe, notes = super().for_protocol(recipe, protocol)
        recipe, tree_notes = tree_job.for_protocol(recipe, protocol)
        return recipe, (*notes, *tree_notes)

    def why_too_new(self, recipe: Recipe, protocol: int) -> str:
        assert isinstance(recipe.model, Trees)
        return tree_job.why_too_new(recipe.model, protocol) or super().why_too_new(recipe, protocol)


_FORMS: Final[Mapping[Family, JobForm]] = {TREES: _TreeForm()}


def why_not_unwrapped(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to load a script's model, if they may: release 0.6.0 keeps `DataParallel`'s names."""
    is_unwrapped = isinstance(recipe.model, Program) and UNWRAPPED_SETTING in recipe.model.config
    if not is_unwrapped or protocol >= UNWRAPPED_SINCE:
        return ""
    return (
        f"this draft of a script with DataParallel needs protocol version {UNWRAPPED_SINCE}, but the network has "
        f"{protocol}. Run `lepton network upgrade`"
    )


def why_no_site_arguments(recipe: Recipe, protocol: int) -> str:
    """Why members may fail to read a script's site arguments, if they may: release 0.7.0 rejects the field."""
    if not isinstance(recipe.model, Program) or not recipe.model.site_arguments or protocol >= SITE_ARGUMENTS_SINCE:
        return ""
    return (
        f"`site_arguments` needs protocol version {SITE_ARGUMENTS_SINCE}, but the network has {protocol}. Run "
        "`lepton network upgrade`"
    )


def without_zones(recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Remove `zone` before the vote, so that an unedited draft can still be proposed."""
    columns = recipe.get("columns")
    if protocol >= ZONE_SINCE or not isinstance(columns, list) or not all(isinstance(one, dict) for one in columns):
        return recipe, ()
    if not any("zone" in column for column in columns):
        return recipe, ()
    note = (
        f"The network has protocol version {protocol}, so the job records no time zones: times with an offset are "
        "converted to UTC, and others are not. To record them, run `lepton network upgrade` and propose the job again."
    )
    older = [{name: value for name, value in column.items() if name != "zone"} for column in columns]
    return {**recipe, "columns": older}, (omitted(note),)


def without_private_tuning(recipe: dict[str, Any], protocol: int) -> tuple[dict[str, Any], tuple[str, ...]]:
    """Remove a linear model's `bins`, and `learning_rate_max`, before the vote, like `without_zones`."""
    model, training = recipe.get("model"), recipe.get("training")
    if protocol >= PRIVATE_TUNING_SINCE or not isinstance(model, dict) or not isinstance(training, dict):
        return recipe, ()
    model, training = dict(model), dict(training)
    removed = []
    if model.get("kind") == "logistic" and model.pop("bins", None) is not None:
        removed.append("`bins`")
    if training.pop("learning_rate_max", None) is not None:
        removed.append("`learning_rate_max`")
    if not removed:
        return recipe, ()
    note = (
        f"The network has protocol version {protocol}, so the job omits {' and '.join(removed)}, and may be less "
        "accurate. To avoid that, run `lepton network upgrade` and propose the job again."
    )
    return {**recipe, "model": model, "training": training}, (omitted(note),)


def form_of(family: Family) -> JobForm:
    """The form of this family's job files."""
    return _FORMS.get(family, JobForm())


def advice_for_unknown(name: str, recipe: Any, known: Iterable[str]) -> str:
    """Where a field belongs that is not among the `known` ones at the top of a job file."""
    for table, model in (("recipe", Recipe), ("about", AboutTable), form_of(family_of(recipe)).settings):
        if name in model.model_fields:
            return f"it belongs in [{table}]"
    closest = get_close_matches(name, sorted(known), n=1)
    return f"did you mean `{closest[0]}`?" if closest else "see docs/reference/job-file.md"
