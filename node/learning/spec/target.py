"""What a model predicts, for the models that `lepton stats validate` supports."""

from dataclasses import dataclass
from typing import Final, Literal

from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe
from node.ml.ports import LearnerError

OUTCOME_CHARACTERS_MAX: Final = 100


@dataclass(frozen=True, slots=True)
class Target:
    """A task, and a description of its outcome, such as `disease = 1`."""

    task: Literal["binary", "regression"]
    outcome: str


def target_of(recipe: Recipe) -> Target:
    """Of two classes, the second is the positive one. Raises `LearnerError` for any other kind of model."""
    if recipe.label is None or recipe.has_own_loop:
        problem = "is evaluated by its own program"
    elif isinstance(recipe.label, Survival):
        problem = "predicts survival"
    elif len(recipe.classes) > 2:
        problem = f"has {len(recipe.classes)} classes"
    elif isinstance(recipe.label, Numeric):
        return Target("regression", _shown(recipe.label_name))
    else:
        return Target("binary", _shown(f"{recipe.label_name} = {recipe.classes[1] if recipe.classes else 1}"))
    raise LearnerError(
        f"Validation needs a label with two classes or a numeric one, but this model {problem}. "
        "Each member can score it with `lepton model evaluate`."
    )


def _shown(text: str) -> str:
    # Not `isprintable`, which depends on Python's version of Unicode: all members must get the same text.
    return text.translate(dict.fromkeys([*range(32), *range(127, 160), *range(0x200B, 0x2010)]))[
        :OUTCOME_CHARACTERS_MAX
    ]
