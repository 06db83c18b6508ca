"""What a model's family changes in its job files: where the hyperparameters are, and how rounds are counted."""

from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from typing import Any, ClassVar, Final

from node.app.authoring.files import tree_job
from node.app.authoring.files.about_table import AboutTable
from node.base.messages import Message
from node.learning.spec.families import TREES, Family, family_of
from node.learning.spec.fields import StrictModel
from node.learning.spec.recipe import Recipe
from node.learning.spec.settings import Training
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


_FORMS: Final[Mapping[Family, JobForm]] = {TREES: _TreeForm()}


def form_of(family: Family) -> JobForm:
    """The form of this family's job files."""
    return _FORMS.get(family, JobForm())


def advice_for_unknown(name: str, recipe: Any, known: Iterable[str]) -> str:
    """Where a field belongs that is not among the `known` ones at the top of a job file."""
    for table, model in (("recipe", Recipe), ("about", AboutTable), form_of(family_of(recipe)).settings):
        if name in model.model_fields:
            return Message.of("it belongs in [{table}]", table=table)
    closest = get_close_matches(name, sorted(known), n=1)
    if closest:
        return Message.of("did you mean `{name}`?", name=closest[0])
    return Message.of("see {page}", page="docs/reference/job-file.md")
