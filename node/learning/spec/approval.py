"""Checks a model's preprocessing against the recipe that this member approved.

The ledger records only a model file's digest, so colluding participants can agree on any file. Its recipe decides which
columns a worker reads and which code it runs.
"""

from functools import lru_cache

from node.base.ml.ports import LearnerError
from node.learning.spec.job import JobSpec
from node.learning.spec.models import Program
from node.learning.spec.preprocessing import prepare, read_preprocessing
from node.learning.spec.recipe import Recipe, canonical_json
from node.learning.spec.statistics import combine


@lru_cache(maxsize=4)
def require_approved(approved: bytes, preprocessing_json: bytes) -> None:
    """Raise `LearnerError` unless a job with the recipe `approved` can have this preprocessing."""
    recipe, preprocessing = JobSpec.parse(approved).recipe, read_preprocessing(preprocessing_json)
    if changed := _changed_fields(recipe, preprocessing.recipe):
        raise LearnerError(f"its recipe differs from the approved one in: {', '.join(changed)}")
    if recipe.sums and preprocessing.sums is None:
        raise LearnerError("it lacks the totals of the script's sums")
    if preprocessing.fine_tuned_from is not None:
        raise LearnerError("it is marked as fine-tuned by one member")
    if (rate := preprocessing.learning_rate) is not None:
        if not recipe.training.learning_rate <= rate <= (recipe.training.learning_rate_max or 0):
            raise LearnerError("its learning rate is outside the approved range")
        preprocessing = preprocessing.model_copy(update={"learning_rate": None})
    if recipe.privacy is not None and recipe.start is None and preprocessing != prepare(recipe, combine(recipe, {})):
        raise LearnerError("its feature scaling does not follow from the approved ranges and categories")


def has_recipe(preprocessing_json: bytes, approved: bytes) -> bool:
    """Whether a model's preprocessing contains the recipe from the ledger. Raises `LearnerError` if one is invalid."""
    return not _changed_fields(JobSpec.parse(approved).recipe, read_preprocessing(preprocessing_json).recipe)


def _changed_fields(approved: Recipe, actual: Recipe) -> list[str]:
    # Compare encodings, because True == 1 == 1.0 in Python, and a program can tell them apart.
    first, second = _without_source(approved).model_dump(), _without_source(actual).model_dump()
    return [name for name in Recipe.model_fields if canonical_json(first.get(name)) != canonical_json(second.get(name))]


def _without_source(recipe: Recipe) -> Recipe:
    """The ledger may hold only the digest of a program's source."""
    if not isinstance(recipe.model, Program):
        return recipe
    program = recipe.model.model_copy(update={"source": "", "sha256": recipe.model.digest})
    return recipe.model_copy(update={"model": program})
