"""Who is responsible for a job or a study, in the proposer's words. The ledger bounds the texts, and no more."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Final

from node.base.text import is_text

ABOUT_SINCE: Final = 4
"""The protocol version from which proposals can have an `About`, and members a contact."""
CHARACTERS_MAX: Final = {"investigator": 100, "contact": 200, "ethics_reference": 100, "description": 2_000}
BYTES_MAX: Final = 4_000
"""Of all texts together, so that they fit into one named term of a job."""


@dataclass(frozen=True, slots=True)
class About:
    """Any of the texts may be empty. Only `description` may have several lines."""

    investigator: str = ""
    contact: str = ""
    ethics_reference: str = ""
    description: str = ""


def texts_of(about: About | None) -> dict[str, str]:
    """The texts that are not empty, by field."""
    return {name: text for name, text in asdict(about or About()).items() if text}


def about_of(texts: Mapping[str, str]) -> About | None:
    """The inverse of `texts_of`."""
    return About(**texts) if any(texts.values()) else None


def why_not_about(about: About) -> str | None:
    """Why the ledger refuses these texts; None if it accepts them."""
    if not (texts := texts_of(about)):
        return "Omit the description of a proposal if it is empty."
    for name, text in texts.items():
        if not is_text(text, CHARACTERS_MAX[name], lines=name == "description"):
            form = "text" if name == "description" else "one line"
            return f"`{name}` must be {form} of at most {CHARACTERS_MAX[name]} characters, without control characters."
    if sum(len(text.encode()) for text in texts.values()) > BYTES_MAX:
        return f"Shorten `description`: together, the texts have at most {BYTES_MAX} bytes in UTF-8."
    return None
