"""Turns a binary classifier's probabilities into classes, for `lepton model predict --threshold`."""

import math
from collections.abc import Mapping
from dataclasses import dataclass

from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.learning.spec.recipe import Recipe


@dataclass(frozen=True, slots=True)
class Threshold:
    """Predicts `positive` if its probability is at least `value`, and otherwise `negative`."""

    value: float
    positive: str
    negative: str

    @staticmethod
    def parse(recipe: Recipe, given: float | str) -> Threshold:
        """Read a probability of the second class, or `CLASS=PROBABILITY`. Raises `LearnerError`."""
        classes = recipe.classes or ("0", "1")
        if not recipe.is_classification or len(classes) > 2:
            has = (
                Message.of("has {count} classes", count=len(classes))
                if recipe.is_classification
                else Message.of("predicts no classes")
            )
            raise LearnerError(
                Message.of("A threshold needs a 0/1 label or two classes, but this model {has}. Remove it.", has=has)
            )
        name, separator, number = str(given).rpartition("=")
        if separator and name not in classes:
            raise LearnerError(
                Message.of(
                    "The threshold names the class {name}, but the model has {first} and {second}.",
                    name=repr(name),
                    first=classes[0],
                    second=classes[1],
                )
            )
        try:
            value = float(number)
        except ValueError:
            value = math.nan
        if not 0 <= value <= 1:
            raise LearnerError(
                Message.of(
                    "The threshold must be a probability from 0 to 1, such as 0.2, not {value}.", value=repr(number)
                )
            )
        negative, positive = classes[::-1] if name == classes[0] else classes
        return Threshold(value, positive, negative)

    def class_of(self, output: float | Mapping[str, float]) -> str:
        """Decide on one row's probability of label 1, or on its probabilities by class."""
        probabilities = output if isinstance(output, Mapping) else {"0": 1 - output, "1": output}
        return self.positive if probabilities[self.positive] >= self.value else self.negative

    @property
    def meaning(self) -> str:
        """The rule in words."""
        return Message.of(
            "{positive} if its probability is at least {value}, and otherwise {negative}",
            positive=self.positive,
            value=self.value,
            negative=self.negative,
        )
