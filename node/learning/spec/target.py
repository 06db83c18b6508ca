"""What a model predicts, for the models that `lepton stats validate` supports."""

from dataclasses import dataclass
from typing import Literal

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.spec.columns import Numeric, Survival
from node.learning.spec.recipe import Recipe


@dataclass(frozen=True, slots=True)
class Target:
    """A task, and a description of its outcome, such as `disease = 1`."""

    task: Literal["binary", "regression"]
    outcome: str


def target_of(recipe: Recipe) -> Target:
    """Of two classes, the second is the positive one. Raises `LearnerError` for any other kind of model."""
    if recipe.label is None or recipe.family.owns_loop:
        problem = "is evaluated by its own program"
    elif isinstance(recipe.label, Survival):
        problem = "predicts survival"
    elif len(recipe.classes) > 2:
        problem = f"has {len(recipe.classes)} classes"
    elif isinstance(recipe.label, Numeric):
        return Target("regression", recipe.label_name)
    else:
        return Target("binary", f"{recipe.label_name} = {recipe.classes[1] if recipe.classes else 1}")
    raise LearnerError(
        Message.of(
            "Validation needs a label with two classes or a numeric one, but this model {problem}. Each member can "
            "score it with `{lepton model evaluate}`.",
            problem=problem,
        )
    )
