"""The base class and the field types of plans and queries."""

import unicodedata
from typing import Annotated

from pydantic import BaseModel, ConfigDict, StringConstraints

Name = Annotated[str, StringConstraints(min_length=1, max_length=100, pattern=r"^[^\p{C}]+$")]
"""The name of a column, a level or a cohort."""


def is_name(text: str) -> bool:
    """Whether a text is a valid `Name`."""
    return 0 < len(text) <= 100 and not any(unicodedata.category(character)[0] == "C" for character in text)


class Strict(BaseModel):
    """An immutable record that rejects unknown keys."""

    model_config = ConfigDict(frozen=True, extra="forbid", allow_inf_nan=False)
