"""What a script's draft says about its model, its data and its files."""

from collections.abc import Iterator, Sequence
from typing import Final

from node.app.text.units import counted
from node.base.messages import Message
from node.base.ml.metrics import REPORTED_ROWS_MIN
from node.learning.script.environment import MODULES_OF_LAST_ROUND
from node.learning.script.process import Introduction
from node.learning.spec.statistics import CATEGORY_ROWS_MIN

_NAMES_SHOWN_MAX: Final = 4


def model_notes(facts: Introduction) -> Iterator[str]:
    """Which tensors are averaged."""
    layout = facts.layout
    yield Message.finding(
        "tensors-averaged",
        "The members average {parameters} and {buffers}. Every participant receives your initial values of them.",
        parameters=counted(len(layout.parameters), "parameter tensor"),
        buffers=counted(len(layout.buffers), "buffer"),
    )
    if layout.frozen is not None:
        template = "Frozen parameters are never sent, and must be identical at every member."
        yield Message.finding("tensors-frozen", template)
    if layout.excluded:
        template = "These stay at each member, because of `exclude`: {tensors}."
        yield Message.finding("tensors-excluded", template, tensors=listed(layout.excluded))
    if facts.keeps_modules and facts.end_with == "best":
        yield MODULES_OF_LAST_ROUND
    unaveraged = [name for name in layout.unaveraged if name not in layout.from_sums]
    if names := [name for name in unaveraged if not name.endswith("num_batches_tracked")]:
        template = "These stay at each member, because they are integers, empty or infinite: {tensors}."
        yield Message.finding("tensors-not-averaged", template, tensors=listed(names))


def size_notes(facts: Introduction) -> Iterator[str]:
    """Whether the proposer's data is too small. They have its counts, so they must stay out of the job file."""
    if facts.examples < CATEGORY_ROWS_MIN:
        template = "A member needs at least {minimum} training examples, but you have {count}."
        yield Message.finding("few-training-examples", template, minimum=CATEGORY_ROWS_MIN, count=facts.examples)
    if facts.evaluates and not facts.is_private and facts.validation_examples < REPORTED_ROWS_MIN:
        yield Message.finding(
            "few-validation-examples",
            "Selecting the best model needs `validation_examples` of at least {minimum}: in total if the job is "
            "secure, and otherwise at one member. Yours is {count}. With too few, the result is the last round's "
            "model.",
            minimum=REPORTED_ROWS_MIN,
            count=facts.validation_examples or "not given",
        )


def file_notes(configs: Sequence[str], unsent: Sequence[str]) -> Iterator[str]:
    """`configs` are the files that Hydra read, and `unsent` the others that the script read."""
    if configs:
        template = "The participants receive the configs that Hydra read: {files}."
        yield Message.finding("script-configs", template, files=listed(configs))
    if unsent:
        template = "The script read {files}, which the job will lack. Give what it needs with --file."
        yield Message.finding("files-not-sent", template, files=listed(unsent))


def listed(names: Sequence[str]) -> str:
    """The first names, for a note."""
    more = len(names) - _NAMES_SHOWN_MAX
    return ", ".join(names[:_NAMES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
