"""What a draft from a table or a schema chooses for each model family."""

from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

from node.app.authoring.drafts import templates
from node.app.authoring.drafts.columns import Input
from node.app.authoring.drafts.settings import Problem, Settings, choose_settings
from node.app.authoring.drafts.trees import tree_inputs, tree_settings
from node.learning.spec.families import TABULAR, TREES, Family

ROUNDS: Final = 20


class Drafter:
    """Drafts a model whose settings all have defaults. A family that needs more has a subclass in `_DRAFTERS`."""

    splits_values: ClassVar[bool] = False
    """Whether the model splits on values, so that it suits any number of categories, and codes as numbers."""

    def __init__(self, family: Family) -> None:
        self._family = family

    def inputs(self, inputs: Sequence[Input]) -> tuple[Input, ...]:
        """Adapt the columns that were inferred from a table."""
        return tuple(inputs)

    def settings(self, problem: Problem) -> Settings:
        """Choose the model and how it is trained."""
        return Settings(ROUNDS, "", templates.DEFAULT_MODEL.format(kind=self._family.kinds[0]))


class _NetworkDrafter(Drafter):
    def settings(self, problem: Problem) -> Settings:
        return choose_settings(problem)


class _TreeDrafter(Drafter):
    splits_values = True

    def inputs(self, inputs: Sequence[Input]) -> tuple[Input, ...]:
        return tree_inputs(inputs)

    def settings(self, problem: Problem) -> Settings:
        return tree_settings(problem.label, problem.inputs)


_DRAFTERS: Final[Mapping[Family, type[Drafter]]] = {TABULAR: _NetworkDrafter, TREES: _TreeDrafter}


def drafter_for(family: Family) -> Drafter:
    """The drafter of this family's jobs."""
    return _DRAFTERS.get(family, Drafter)(family)
