"""Shows the remedies of a refusal as form controls, for a user who has no terminal."""

from typing import Final, NamedTuple

from node.analytics.data.choices import split_pair
from node.app.operations.table import OPERATIONS
from node.base.messages import Message

REMEDIES_MAX: Final = 200
# The dashboard translates these sentences; each needs an entry in its catalogues.
LABELS: Final = {
    "missing": "In column {column}, {value} means that the value is missing.",
    "real": "In column {column}, {value} is a real value.",
    "omit": "Take part without column {column}.",
    "include": "Use column {column}, which is not one that I left out before.",
    "drop_incomplete": "Leave out the rows that have no value in column {column}.",
    "drop_undeclared": "Leave out the rows with an unexpected value in column {column}.",
    "accept": "I have read the finding {column}, and accept it.",
    "read_as": "Read the file as: {column}",
}
CHOICES: Final[dict[str, tuple[str, ...]]] = {
    "data.add": ("read_as",),
    "jobs.approve": ("missing", "real", "read_as"),
    "jobs.new": ("missing", "real", "read_as"),
    "models.predict_here": ("missing", "real", "read_as"),
    "studies.approve": tuple(name for name in LABELS if name != "accept"),
}
"""The arguments of each action that a user can be offered, besides `accept`."""


class Control(NamedTuple):
    """A checkbox or radio button that adds `text` to a list argument of the action."""

    argument: str
    text: str
    column: str
    value: str = ""

    @property
    def label(self) -> str:
        """An English format string, filled in from `column` and `value`."""
        return LABELS[self.argument]


def controls_for(message: str, action: str) -> list[Control]:
    """The remedies of a message that the action accepts, grouped by column."""
    choices = CHOICES.get(action, ())
    if action in OPERATIONS and "accept" in OPERATIONS[action].form_fields().optional:
        choices += ("accept",)
    controls = [
        _control(action, remedy.argument, remedy.value)
        for remedy in Message(message).remedies
        if remedy.value is not None and remedy.argument in choices
    ]
    controls.sort(key=lambda control: (control.column, control.value))
    return controls[:REMEDIES_MAX]


def _control(action: str, argument: str, text: str) -> Control:
    if argument not in ("missing", "real"):
        return Control(argument, text, column=text)
    # The label must split COLUMN=VALUE where the action will.
    if action == "studies.approve":
        column, value = split_pair(text)
    else:
        column, _, value = text.rpartition("=")
    return Control(argument, text, column, value)
