"""The base class and the field types of plans and queries."""

from collections import Counter
from itertools import pairwise
from typing import Annotated

from pydantic import AfterValidator, BaseModel, ConfigDict, StringConstraints, ValidationInfo

from node.base.messages import Message
from node.base.text import unsafe_character

NAME_CHARACTERS_MAX = 100
ANSWERED = "answered"
"""The validation context of a query that already has its result."""


def safe_text(text: str, info: ValidationInfo) -> str:
    """A validator for text that members show to each other."""
    if info.context == ANSWERED:
        return text  # Which characters are printable depends on Python's version, but a page must verify on any.
    if character := unsafe_character(text):
        raise ValueError(Message.of("must not contain the control character {character}", character=character))
    return text


Name = Annotated[str, StringConstraints(min_length=1, max_length=NAME_CHARACTERS_MAX), AfterValidator(safe_text)]
"""The name of a column, a level or a cohort."""


def is_name(text: str) -> bool:
    """Whether a text is a valid `Name`."""
    return 0 < len(text) <= NAME_CHARACTERS_MAX and unsafe_character(text) is None


def ascending(values: tuple[float, ...]) -> tuple[float, ...]:
    """A validator for cut points and times."""
    if any(low >= high for low, high in pairwise(values)):
        raise ValueError(Message.of("must be in ascending order, without repeats"))
    return values


def distinct(names: tuple[str, ...]) -> tuple[str, ...]:
    """A validator for lists of names."""
    if repeated := [name for name, count in Counter(names).items() if count > 1]:
        raise ValueError(Message.of("{value!r} is listed twice", value=repeated[0]))
    return names


class Strict(BaseModel):
    """An immutable record that rejects unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False, defer_build=True)
