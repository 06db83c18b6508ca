"""Chooses the names of classes that a script's draft publishes. See `node.learning.spec.class_lists`."""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from node.base.messages import Message
from node.learning.script.process import Introduction
from node.learning.spec.class_lists import ClassList, shown_name

_SHOWN_MAX: Final = 10


def output_classes(lists: Iterable[ClassList], facts: Introduction) -> list[ClassList]:
    """The lists that fit the outputs of an averaged layer.

    Any other belongs to a head that stays at each member, or isn't used as labels: an image folder may name patients.
    """
    outputs = set(_output_sizes(facts))
    if 1 in outputs:
        outputs.add(2)  # One logit separates two classes.
    return [names for names in lists if len(names) > 1 and len(names) in outputs]


def lacking_class_findings(lists: Sequence[ClassList], facts: Introduction) -> list[str]:
    """A finding if the proposer's data seems to lack a class. Its list would then be wrong, and compared with none."""
    sizes = _output_sizes(facts)
    if not sizes or output_classes(lists, facts):
        return []
    outputs = sizes[-1]
    # A much wider layer, such as an autoencoder's, doesn't score these classes.
    counts = [len(names) for names in lists if 1 < len(names) < outputs <= 2 * len(names)]
    if not counts:
        return []
    template = (
        "the script's data has {count} classes, but its model has {outputs} outputs. If the script numbers the classes "
        "that it finds, an output has different meanings at different members. Give it one list of all classes."
    )
    return [Message.finding("classes-lacking", template, count=counts[0], outputs=outputs)]


def _output_sizes(facts: Introduction) -> list[int]:
    """The first dimension of each averaged parameter that is no table, in the model's order."""
    shapes = [shape for name, shape in facts.layout.parameters.items() if name not in facts.tables]
    return [int(rows[1]) for shape in shapes if (rows := re.search(r"\[(\d+)", shape))]


def private_class_findings(lists: Sequence[ClassList], published: Iterable[str]) -> list[str]:
    """A finding unless the texts that a private job publishes anyway have all the names."""
    text = "\n".join(published)
    own = [name for names in lists for name in names if not re.search(rf"(?<!\w){re.escape(name)}(?!\w)", text)]
    if not own:
        return []
    template = (
        "the participants would receive these names of classes, which ε does not cover if they come from your data: "
        "{names}. Write the list of classes in the script, or accept this if they are public knowledge."
    )
    return [Message.finding("private-class-names", template, names=listed_classes([own]))]


def listed_classes(lists: Sequence[ClassList]) -> str:
    """The first names of each list, for the proposer. Empty if there are none."""
    lines = []
    for names in lists:
        more = len(names) - _SHOWN_MAX
        lines.append(", ".join(map(shown_name, names[:_SHOWN_MAX])) + (f" and {more:,} more" if more > 0 else ""))
    return "; ".join(lines)
